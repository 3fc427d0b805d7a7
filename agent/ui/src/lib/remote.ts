// References to services that may be in another datacenter. The reference of a local service is its name.
// A reference is a string, so that graphs and totals can use it as a key.

/** Unlike `@`, this cannot be confused with a part of a name. */
const SEPARATOR = '\0';

/** An empty datacenter means the local one. */
export const reference = (service: string, datacenter = '') => (datacenter ? `${service}${SEPARATOR}${datacenter.toLowerCase()}` : service);

export const serviceOf = (reference: string) => reference.split(SEPARATOR, 1)[0]!;

/** Returns an empty string for a local service. */
export const datacenterOf = (reference: string) => reference.split(SEPARATOR, 2)[1] ?? '';

export const isRemote = (reference: string) => reference.includes(SEPARATOR);

/** Returns `api` or `api in dc2`. */
export const describeReference = (reference: string) => reference.replace(SEPARATOR, ' in ');

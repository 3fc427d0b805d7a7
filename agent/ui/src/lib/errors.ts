// What went wrong, and what to do about it.

/** A permission as the agent names it: `'key:write' on "web"`. */
export type Permission = { resource: string; access: string; name: string };

export class ApiError extends Error {
  /** Of HTTP; 0 when nothing came back. */
  readonly status: number;
  /** Something may be there that the token may not see. */
  readonly isPart: boolean;

  constructor(status: number, text: string, isPart = false) {
    super(text);
    [this.status, this.isPart] = [status, isPart];
  }

  /** The agent cannot answer now, and will later. */
  get isOutage() {
    const isDown = [0, 429, 502, 503].includes(this.status);
    return isDown || /no cluster leader|no known (consul )?servers|shutting down/i.test(this.message);
  }

  /** Whether a failed write may have taken effect. A secondary that cannot reach the primary rules that out. */
  get mayHaveApplied() {
    return this.isOutage && !this.message.includes('nothing was changed');
  }

  /** The agent does not know the token: it was deleted, or has ended. */
  get isUnknownToken() {
    return this.status === 403 && this.message.includes('ACL not found');
  }

  /** What the token lacks. */
  get permission(): Permission | undefined {
    const found = /lacks permission '([\w-]+):(\w+)'(?: on "(.*?)")?(?:\.|$|\s)/.exec(this.message);
    if (!found) return undefined;
    return { resource: found[1]!, access: found[2]!, name: found[3] ?? '' };
  }
}

/** Resources whose rule has no name. */
const WHOLE = new Set(['acl', 'keyring', 'mesh', 'operator', 'peering']);

/** The rule that gives a permission, as it is written in a policy. */
export function rule({ resource, access, name }: Permission) {
  if (WHOLE.has(resource)) return `${resource} = "${access}"`;
  if (resource === 'intention') {
    return `service ${JSON.stringify(name)} {\n  policy     = "read"\n  intentions = "${access}"\n}`;
  }
  const target = name ? `${resource} ${JSON.stringify(name)}` : `${resource}_prefix ""`;
  return `${target} {\n  policy = "${access}"\n}`;
}

/** Returns an error in plain words. */
export function words(error: unknown) {
  return error instanceof Error ? error.message : String(error);
}

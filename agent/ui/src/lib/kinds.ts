// The kinds of config entries: what each is for, and one to begin with, in which capitals are to be
// replaced.

export type Kind = { name: string; about: string; example: object };

export const KINDS: Kind[] = [
  { name: 'service-defaults', about: 'protocol and connection limits of a service', example: { Name: 'SERVICE', Protocol: 'http' } },
  { name: 'proxy-defaults', about: 'default settings for all sidecars', example: { Name: 'global', Config: { protocol: 'TCP-OR-HTTP' } } },
  {
    name: 'service-router',
    about: 'routes requests by path, header or method',
    example: { Name: 'SERVICE', Routes: [{ Match: { HTTP: { PathPrefix: '/admin' } }, Destination: { Service: 'OTHER-SERVICE' } }] },
  },
  {
    name: 'service-splitter',
    about: 'splits traffic between service versions',
    example: { Name: 'SERVICE', Splits: [{ Weight: 90, ServiceSubset: 'v1' }, { Weight: 10, ServiceSubset: 'v2' }] },
  },
  {
    name: 'service-resolver',
    about: 'defines subsets, redirects and failover',
    example: { Name: 'SERVICE', Subsets: { v1: { Filter: 'Service.Meta.version == v1' } }, Failover: { '*': { Service: 'OTHER-SERVICE' } } },
  },
  {
    name: 'service-intentions',
    about: 'all intentions for one destination service',
    example: { Name: 'SERVICE', Sources: [{ Name: 'CALLER', Action: 'allow' }] },
  },
  {
    name: 'ingress-gateway',
    about: 'accepts traffic from outside the mesh',
    example: { Name: 'GATEWAY', Listeners: [{ Port: 8080, Protocol: 'tcp', Services: [{ Name: 'SERVICE' }] }] },
  },
  { name: 'terminating-gateway', about: 'forwards traffic to services outside the mesh', example: { Name: 'GATEWAY', Services: [{ Name: 'SERVICE' }] } },
  { name: 'mesh', about: 'mesh-wide settings', example: { TransparentProxy: { MeshDestinationsOnly: false } } },
  {
    name: 'exported-services',
    about: 'exports services to peer clusters',
    example: { Name: 'default', Services: [{ Name: 'SERVICE', Consumers: [{ Peer: 'CLUSTER' }] }] },
  },
  {
    name: 'api-gateway',
    about: 'listeners of an API gateway',
    example: { Name: 'GATEWAY', Listeners: [{ Name: 'http', Port: 8080, Protocol: 'http' }] },
  },
  {
    name: 'http-route',
    about: 'HTTP routing rules for an API gateway',
    example: { Name: 'ROUTE', Parents: [{ Kind: 'api-gateway', Name: 'GATEWAY' }], Rules: [{ Services: [{ Name: 'SERVICE' }] }] },
  },
  {
    name: 'tcp-route',
    about: 'TCP routing rules for an API gateway',
    example: { Name: 'ROUTE', Parents: [{ Kind: 'api-gateway', Name: 'GATEWAY' }], Services: [{ Name: 'SERVICE' }] },
  },
  {
    name: 'jwt-provider',
    about: 'a trusted issuer of JSON Web Tokens',
    example: { Name: 'PROVIDER', Issuer: 'ISSUER', JSONWebKeySet: { Remote: { URI: 'URL' } } },
  },
];

/** What is to be replaced in an example, as it stands in its JSON. */
export const BLANKS = /"[A-Z][A-Z-]+"(?!:)/g;

/** What the servers write into an entry, and nobody else. */
const THEIRS = new Set(['CreateIndex', 'ModifyIndex', 'Hash', 'Status']);

/** Returns an entry as text for the editor. A private key is left empty, so that it never appears on screen. */
export function editable(entry: object) {
  const own = Object.entries(entry).filter(([name]) => !THEIRS.has(name));
  const key = 'Kind' in entry && entry.Kind === 'inline-certificate' ? { PrivateKey: '' } : {};
  return JSON.stringify({ ...Object.fromEntries(own), ...key }, null, 2);
}

// What the agent answers, as far as the pages read it.

export type Status = 'passing' | 'warning' | 'critical' | 'maintenance';

/** How many instances are in which state. */
export type Counts = { Passing: number; Warning: number; Critical: number };

/** A row of /v1/internal/ui/services. */
export type Summary = {
  Name: string;
  Kind: string;
  Tags: string[];
  InstanceCount: number;
  Instances: Counts;
  /** It has a sidecar, or speaks mesh TLS itself. */
  ConnectedWithProxy: boolean;
  ConnectNative: boolean;
  /** The services that its sidecars have a local port for. */
  Upstreams: string[];
  /** The datacenters of the upstreams that name one. An empty name means that the upstream also exists without one. */
  UpstreamDatacenters?: Record<string, string[]>;
  /** The services that a gateway exposes. */
  Backends?: string[];
  /** The terminating gateways that link the service, whether or not they run. */
  TerminatingGateways?: string[];
  /** The addresses that replace the instances of a linked service. */
  Destination?: Destination;
};

export type Destination = { Addresses: string[]; Port: number };

export type Check = {
  Node: string;
  CheckID: string;
  Name: string;
  Status: Status;
  Notes: string;
  Output: string;
  ServiceID: string;
  ServiceName: string;
  Type: string;
  Interval: string;
  ModifyIndex: number;
};

export type Node = {
  ID: string;
  Node: string;
  Address: string;
  TaggedAddresses?: Record<string, string> | null;
  Meta: Record<string, string> | null;
  ModifyIndex: number;
};

export type Upstream = {
  DestinationType: string;
  DestinationName: string;
  Datacenter: string;
  LocalBindAddress?: string;
  LocalBindSocketPath?: string;
  LocalBindPort: number;
};

export type Instance = {
  Node: Node;
  Service: {
    Kind?: string;
    ID: string;
    Service: string;
    Tags: string[];
    Address: string;
    Port: number;
    Meta: Record<string, string>;
    TaggedAddresses?: Record<string, { Address: string; Port: number }>;
    Proxy?: { DestinationServiceName?: string; DestinationServiceID?: string; Mode?: string; Upstreams?: Upstream[] };
    ModifyIndex: number;
  };
  Checks: Check[];
};

/** A row of /v1/agent/members. */
export type Member = { Name: string; Tags: Record<string, string> };

export type Action = 'allow' | 'deny';

export type JwtRequirement = { Providers?: { Name: string; VerifyClaims?: { Path?: string[]; Value?: string }[] }[] };

export type HeaderCondition = {
  Name: string;
  Exact?: string;
  Prefix?: string;
  Suffix?: string;
  Contains?: string;
  Regex?: string;
  Invert?: boolean;
  IgnoreCase?: boolean;
};

export type Permission = {
  Action?: Action;
  HTTP?: { PathExact?: string; PathPrefix?: string; PathRegex?: string; Methods?: string[]; Header?: HeaderCondition[] };
  JWT?: JwtRequirement;
};

export type Intention = {
  SourceName: string;
  DestinationName: string;
  SourceType: string;
  Action?: Action;
  Permissions?: Permission[] | null;
  /** Belongs to the config entry, so it applies to all intentions of the destination. */
  JWT?: JwtRequirement;
  Precedence: number;
  Description?: string;
  Meta?: Record<string, string> | null;
};

export type Root = {
  ID: string;
  Name: string;
  NotBefore: string;
  NotAfter: string;
  RootCert: string;
  Active: boolean;
  PrivateKeyType: string;
  PrivateKeyBits: number;
};

export type Roots = { ActiveRootID: string; TrustDomain: string; Roots: Root[] };

export type ServerHealth = {
  ID: string;
  Name: string;
  Address: string;
  SerfStatus: string;
  Version: string;
  Leader: boolean;
  LastContact: string;
  LastTerm: number;
  LastIndex: number;
  Healthy: boolean;
  Voter: boolean;
  StableSince: string;
};

export type ClusterHealth = { Healthy: boolean; FailureTolerance: number; Servers: ServerHealth[] };

export type Self = {
  Config: { Datacenter: string; NodeName: string; Server: boolean; Version: string };
  DebugConfig: { DNSDomain: string; DNSPort: number; ACLsEnabled: boolean; DevMode: boolean };
  Stats: { build: Record<string, string>; raft: Record<string, string>; consul: Record<string, string> };
  Diagnosis?: {
    OpenDoors: { Name: string; Open: string; Close: string }[];
    Disk: { FreeBytes: number; TotalBytes: number } | null;
    /** The end of each certificate by its file, in Unix seconds. */
    Certificates: Record<string, number>;
    Joining: Record<string, string>;
    Refusal: string | null;
  };
};

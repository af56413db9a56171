/** JSON of the routes for users and the audit log, which Docker does not have. */

/** Each role may do all that the roles before it may. */
export const ROLES = ['viewer', 'deployer', 'admin'] as const
export type UserRole = (typeof ROLES)[number]

/** In the stacks of a viewer, this stands for all stacks and for objects without a stack. */
export const ALL_STACKS = '*'

/** With a stack's name after it, this is the name and the id under which `/users/{id}` has the grants of that stack. */
export const STACK_ACCOUNT = 'stack:'

/** What an admin can grant, with the flag of `essaim user` for it. */
export const GRANTS = {
  Stacks: { flag: 'stack', help: 'Stack that the user may see or deploy' },
  ViewedStacks: { flag: 'view', help: 'Further stack that a deployer may only see, as a viewer does' },
  Domains: { flag: 'domain', help: 'Host name for routes, or *.example.org for all unused names below it' },
  Ports: { flag: 'port', help: 'Port or range that may be published, such as 8080 or 9000-9010' },
  Networks: { flag: 'network', help: 'Network of others that services may join' },
  Secrets: { flag: 'secret', help: 'Secret of others that services may use' },
  Configs: { flag: 'config', help: 'Config of others that services may use' },
  Volumes: { flag: 'volume', help: 'Volume of others that services may mount' },
  Middlewares: { flag: 'middleware', help: 'HTTP middleware of others that routes may use' },
  HostFolders: { flag: 'host-folder', help: 'Folder of the nodes that services may mount, as PATH or PATH:ro' },
  Registries: { flag: 'registry', help: 'Registry that may be used in addition to the large public ones' },
  Images: { flag: 'image', help: "Image on the managers that may be used without a registry's permission" },
} as const
export type GrantName = keyof typeof GRANTS
export const GRANT_NAMES = Object.keys(GRANTS) as readonly GrantName[]
export const STACK_GRANT_NAMES = GRANT_NAMES.filter((name) => name !== 'Stacks' && name !== 'ViewedStacks')

/** Limits for all stacks of a deployer together. 0 means the default, which is no limit for memory and CPU. */
export interface UserLimits {
  readonly MemoryBytes: number
  readonly NanoCPUs: number
  readonly Tasks: number
  /** For `docker load`, on each manager. */
  readonly ImageBytes: number
  /** Keeps the tasks off the managers. */
  readonly WorkersOnly?: boolean
}

export interface UserSpecJson {
  readonly Name?: string
  readonly Role?: string
  readonly Grants?: Partial<Readonly<Record<GrantName, readonly string[]>>>
  readonly Limits?: Partial<UserLimits>
}

export interface UserJson {
  readonly ID: string
  readonly Version: { readonly Index: number }
  readonly Spec: Required<UserSpecJson>
  readonly Certificates: readonly { readonly Fingerprint: string; readonly Expires: string }[]
}

/** `GET /whoami`. */
export interface OwnUser extends UserJson {
  /** The accounts of the stacks that the user deploys. Earlier versions do not send them. */
  readonly StackGrants?: readonly UserJson[]
}

export interface UserCertificateRequest {
  /** An ECDSA P-256 key as PEM. */
  readonly PublicKey?: string
  readonly ValidSeconds?: number
  readonly KeepOld?: boolean
  readonly Name?: string
  /** For how long the user may renew it. Default: two years, but not at all if `ValidSeconds` is given. */
  readonly RenewableSeconds?: number
}

export interface UserCertificateReply {
  readonly Certificate: string
  readonly CA: string
  readonly Expires: string
  /** The user can renew it until then. Earlier versions do not send it. */
  readonly LastDate?: string
  /** `host:port` at which the client reaches the API. */
  readonly Address: string
}

export interface ApiStatus {
  readonly Enabled: boolean
  readonly Port: number
  readonly Names: readonly string[]
  /** Why this manager does not serve the API although it is enabled, or ''. */
  readonly Problem: string
}

export interface AuditEntry {
  readonly Time: string
  readonly User: string
  readonly Address: string
  /** `key` with the start of the certificate's fingerprint, or `session` with its id. '' for the local socket. */
  readonly Credential: string
  /** Hostname of the manager that got the request. */
  readonly Node: string
  /** Such as `service update`, `container exec` or `login`. */
  readonly Action: string
  readonly Object: string
  /** `unknown` if the client has left before the answer. */
  readonly Result: 'ok' | 'refused' | 'failed' | 'unknown'
  /** Such as the image, and the rights that were given or taken: `+host-folder /etc, -port 80`. */
  readonly Detail: string
}

export interface UserRemoval {
  /** What the user has made for others, and has ended with it. */
  readonly Removed: readonly string[]
  /** What the user may still know, and how to replace it. */
  readonly Warnings: readonly string[]
}

/** Users and the audit log. See docs/design/access.md. */
import * as z from 'zod/mini'
import { GRANT_NAMES, MAX_QUERY_RECORDS, type GrantName } from '../allowed-values.ts'
import { between, FLAG, INTEGER, TEXT, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'

const GRANT_LISTS = Object.fromEntries(GRANT_NAMES.map((name) => [name, TEXTS])) as Record<GrantName, typeof TEXTS>

/** The limits of a delegated stack. A user has only `ImageBytes`. 0 means the default: no limit for memory and CPU. */
export const UserLimits = z.object({
  MemoryBytes: INTEGER,
  NanoCPUs: INTEGER,
  Tasks: INTEGER,
  /** For a stack's builds, or for a user's `docker load` on each manager. */
  ImageBytes: INTEGER,
  /** Keeps the tasks off the managers. */
  WorkersOnly: z.optional(FLAG),
})
export type UserLimits = Infer<typeof UserLimits>

export const UserSpecJson = z.object({
  Name: z.optional(TEXT),
  /** `viewer`, `deployer` or `admin`. */
  Role: z.optional(TEXT),
  /** A user has only `Stacks` and `ViewedStacks`. The others are the options of `essaim stack grant`. */
  Grants: z.optional(z.partial(z.object(GRANT_LISTS))),
  Limits: z.optional(z.partial(UserLimits)),
})
export type UserSpecJson = Infer<typeof UserSpecJson>

export const UserJson = z.object({
  ID: TEXT,
  Version: z.object({ Index: INTEGER }),
  Spec: z.required(UserSpecJson),
  Certificates: z.array(z.object({ Fingerprint: TEXT, Expires: TIME })),
  /** For the account of a stack: everything in the stack must fit these grants. */
  Delegated: z.optional(FLAG),
  /** Only in the response to a change: lines that say what the user gets with the stacks that are new to it. */
  Handover: z.optional(z.array(TEXT)),
})
export type UserJson = Infer<typeof UserJson>

export const OwnUser = z.object({
  ...UserJson.shape,
  /** The accounts of the stacks that the user deploys. */
  StackGrants: z.optional(z.array(UserJson)),
  /** The stack of each preview that the user sees, by the preview's name. */
  Previews: z.optional(z.record(TEXT, TEXT)),
})
export type OwnUser = Infer<typeof OwnUser>

export const UserCertificateRequest = z.object({
  /** An ECDSA P-256 key as PEM. */
  PublicKey: z.optional(TEXT),
  /** Default: 365 days. */
  ValidSeconds: z.optional(INTEGER),
  /** The user's earlier certificates stay valid. */
  KeepOld: z.optional(FLAG),
  /** The name of the key. Default: `file`. */
  Name: z.optional(TEXT),
  /** For how long the user may renew it. Default: two years, but not at all if `ValidSeconds` is given. */
  RenewableSeconds: z.optional(INTEGER),
})
export type UserCertificateRequest = Infer<typeof UserCertificateRequest>

export const UserCertificateReply = z.object({
  Certificate: TEXT,
  CA: TEXT,
  Expires: TIME,
  /** The user can renew it until then. */
  LastDate: TIME,
  /** `host:port` at which the client reaches the API. */
  Address: TEXT,
})
export type UserCertificateReply = Infer<typeof UserCertificateReply>

export const ApiStatus = z.object({
  Enabled: FLAG,
  Port: INTEGER,
  Names: TEXTS,
  /** Why this manager does not serve the API although it is enabled, or ''. */
  Problem: TEXT,
})
export type ApiStatus = Infer<typeof ApiStatus>

export const AuditEntry = z.object({
  Time: TIME,
  User: TEXT,
  Address: TEXT,
  /** `key` with the start of the certificate's fingerprint, or `session` with its id. '' for the local socket. */
  Credential: TEXT,
  /** Hostname of the manager that got the request. */
  Node: TEXT,
  /** Such as `service update`, `container exec` or `login`. */
  Action: TEXT,
  Object: TEXT,
  /** `unknown` if the client has left before the response. */
  Result: z.enum(['ok', 'refused', 'failed', 'unknown']),
  /** Such as the image, and the permissions that were granted or revoked: `+host-folder /etc, -port 80`. */
  Detail: TEXT,
})
export type AuditEntry = Infer<typeof AuditEntry>

export const UserRemoval = z.object({
  /** What the user has made for others, and has ended with it. */
  Removed: TEXTS,
  /** What the user may still know, and how to replace it. */
  Warnings: TEXTS,
})
export type UserRemoval = Infer<typeof UserRemoval>

export const REMOVAL_QUERY = z.object({
  /** Also removes the keys that were made with it for other users, or that the caller uses now. */
  force: z._default(FLAG, false),
  /** Keeps the keys and passkeys that were made with it. Only for admins. */
  'keep-made': z._default(FLAG, false),
})

export const Excess = z.object({
  /**
   * What a revocation does. A `service` is stopped. A `task` is replaced, because its service fits. A `run` is ended.
   */
  Kind: z.enum(['service', 'task', 'run']),
  /** The full name. */
  Service: TEXT,
  /** The names of the containers. */
  Tasks: TEXTS,
  Reason: TEXT,
  /** The containers do not outlast the stop, so their files and anonymous volumes are lost. */
  RemovesContainers: FLAG,
  /** All of its tasks that may still run are on nodes that are down. */
  IsUnreachable: FLAG,
})
export type Excess = Infer<typeof Excess>

export const USER_ROUTES = {
  /** Returns the settings of the API's port for users. */
  'GET /api': { role: 'admin', reply: ApiStatus },
  /** Opens the port for users. A field that is absent keeps its value. */
  'POST /api/enable': {
    role: 'admin',
    body: z.object({
      /** The TCP port on every manager; 2376 at first. */
      Port: z.optional(INTEGER),
      /** Further names and addresses in the managers' certificates. */
      Names: z.optional(TEXTS),
    }),
    reply: ApiStatus,
  },
  /** Closes the port for users. */
  'POST /api/disable': { role: 'admin', reply: ApiStatus },
  /** Lists the users. */
  'GET /users': {
    role: 'admin',
    query: z.object({
      /** Lists the accounts of the stacks that have grants instead. */
      stacks: z._default(FLAG, false),
    }),
    reply: z.array(UserJson),
  },
  /** Creates a user. */
  'POST /users/create': { role: 'admin', body: UserSpecJson, status: 201, reply: UserJson },
  /** Returns a user, or with `stack:NAME` the grants of a stack. */
  'GET /users/{id}': { role: 'admin', reply: UserJson },
  /** Replaces the spec of a user. */
  'POST /users/{id}/update': {
    role: 'admin',
    query: z.object({
      /** The `Version.Index` that the client has read. */
      version: INTEGER.check(z.minimum(0)),
      /** Grants that the admin has named, such as `Volumes=media`. The status no longer asks for their review. */
      reviewed: z.optional(TEXTS),
      /** Needed to take a grant from a stack while anything exceeds the new grants. That is then stopped. */
      stop: z.optional(FLAG),
    }),
    body: UserSpecJson,
    reply: UserJson,
  },
  /** Checks a spec. For a stack, `stack:NAME`, lists what exceeds its grants and has not stopped. Changes nothing. */
  'POST /users/{id}/plan': { role: 'admin', body: UserSpecJson, reply: z.array(Excess) },
  /** Issues a certificate for a user's key. */
  'POST /users/{id}/certificate': { role: 'admin', body: UserCertificateRequest, reply: UserCertificateReply },
  /** Removes a user. */
  'DELETE /users/{id}': { role: 'admin', query: REMOVAL_QUERY, reply: UserRemoval },
  /** Returns the user who calls. */
  'GET /whoami': { role: 'viewer', reply: OwnUser },
  /** Returns the audit log. */
  'GET /audit': {
    role: 'admin',
    query: z.object({
      /** Unix seconds, a time in RFC 3339, or a duration before now. */
      since: z.optional(TEXT),
      /** As `since`. Default: now. */
      until: z.optional(TEXT),
      /** The number of newest entries. */
      tail: z._default(between(1, MAX_QUERY_RECORDS), 100),
      user: z.optional(TEXTS),
    }),
    reply: z.array(AuditEntry),
  },
} satisfies RouteTable

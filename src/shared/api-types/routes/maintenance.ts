/** Installations, upgrades and reboots. */
import * as z from 'zod/mini'
import { FLAG, INTEGER, TEXT, TEXTS, type Infer, type RouteTable } from './declaration.ts'

/**
 * `preparing`: the nodes get the new package and save the old one. `trial`: all have the new one, and the user decides.
 * `stopped`: it has failed or was cancelled. After an upgrade, all nodes then have their old packages.
 */
export const MaintenanceState = z.enum(['preparing', 'running', 'trial', 'undoing', 'done', 'stopped'])
export type MaintenanceState = Infer<typeof MaintenanceState>

/**
 * An upgrade goes through `pending`, `prepared`, `installing` and `done`, and perhaps to `undone`. A reboot goes
 * through `pending`, `emptying`, `rebooting`, `returning` and `done`. A `skipped` node has the version already, or was
 * removed.
 */
export const MemberState = z.enum([
  'pending',
  'prepared',
  'installing',
  'emptying',
  'rebooting',
  'returning',
  'done',
  'undone',
  'skipped',
])
export type MemberState = Infer<typeof MemberState>

export const MaintenanceStatus = z.object({
  ID: TEXT,
  Kind: z.enum(['upgrade', 'reboot']),
  State: MaintenanceState,
  Nodes: z.array(z.object({ ID: TEXT, Hostname: TEXT, State: MemberState })),
  /** Says where it stands, or how it has ended. */
  Message: TEXT,
  /** Why it has failed, or ''. */
  Error: TEXT,
})
export type MaintenanceStatus = Infer<typeof MaintenanceStatus>

/** A Debian package that a manager keeps for an upgrade. The digest is its SHA-256. */
export const PackageFile = z.object({
  Architecture: TEXT,
  Digest: TEXT,
  NodeID: TEXT,
})
export type PackageFile = Infer<typeof PackageFile>

/** The interruptions hold as long as nothing else changes. */
export const RebootReply = z.object({
  /** '' if nothing was started. */
  ID: TEXT,
  Nodes: z.array(
    z.object({
      ID: TEXT,
      Hostname: TEXT,
      /** `Service` is '' if the managers lose their majority. */
      Interruptions: z.array(z.object({ Service: TEXT, Effect: TEXT })),
    }),
  ),
})
export type RebootReply = Infer<typeof RebootReply>

export const ProbeReply = z.object({
  /** Of the manager that has tried the ports. */
  Hostname: TEXT,
  /** Only TCP ports. */
  Blocked: TEXTS,
})
export type ProbeReply = Infer<typeof ProbeReply>

/** A job whose programs are installed. */
export const ProgramJob = z.object({
  Name: z.enum(['copy', 'backup', 'decompression', 'checkout', 'proxy', 'replication']),
  /** Missing after a success. */
  Error: z.optional(TEXT),
})
export type ProgramJob = Infer<typeof ProgramJob>

export const MAINTENANCE_ROUTES = {
  /** Returns the current or last upgrade or reboot. */
  'GET /swarm/maintenance': { role: 'admin', reply: MaintenanceStatus },
  /** Ends the trial of an upgrade, and keeps the new version. */
  'POST /swarm/maintenance/finish': { role: 'admin', reply: MaintenanceStatus },
  /** Gives all nodes their old packages again. */
  'POST /swarm/maintenance/undo': { role: 'admin', reply: MaintenanceStatus },
  /** Stops an upgrade or a reboot. */
  'POST /swarm/maintenance/cancel': { role: 'admin', reply: MaintenanceStatus },
  /** Starts to upgrade all nodes. */
  'POST /swarm/upgrade': {
    role: 'admin',
    body: z.object({
      /** Responses of `POST /swarm/packages`. Without them, the packages come from the repository. */
      Files: z.optional(z.array(PackageFile)),
      /** A signed apt repository, with its OpenPGP key in ASCII armor. Default: that of the cluster. */
      Repository: z.optional(z.object({ URL: TEXT, Key: z._default(TEXT, '') })),
      /** The version in the repository. Default: the newest. */
      Version: z.optional(TEXT),
      /** Keeps the way back open until `POST /swarm/maintenance/finish`. */
      Trial: z.optional(FLAG),
      /** The time for one node, in nanoseconds. Default: 5 minutes. */
      Timeout: z.optional(INTEGER),
    }),
    reply: MaintenanceStatus,
  },
  /** Starts to reboot nodes, one after another. */
  'POST /swarm/reboot': {
    role: 'admin',
    body: z.object({
      /** Names or ids. */
      Nodes: z.optional(TEXTS),
      /** All nodes, except drained ones that are off. */
      All: z.optional(FLAG),
      /** Only nodes that have the file /run/reboot-required. */
      IfNeeded: z.optional(FLAG),
      /** Only returns the nodes and the interruptions. */
      DryRun: z.optional(FLAG),
      /** The time for the tasks to leave a node, in nanoseconds. Default: 5 minutes. */
      Timeout: z.optional(INTEGER),
    }),
    reply: RebootReply,
  },
  /** Tries the ports of a machine that is about to join. */
  'POST /swarm/probe': {
    role: 'admin',
    body: z.object({
      /** Its IP address. */
      Address: TEXT,
      /** Such as `2377/tcp`. A UDP port gets datagrams, which only the machine can confirm. */
      Ports: z._default(TEXTS, []),
    }),
    reply: ProbeReply,
  },
  /** Takes a package for an upgrade. */
  'POST /swarm/packages': {
    role: 'admin',
    long: true,
    upload: 'application/octet-stream',
    reply: PackageFile,
  },
  /** Returns the package that a manager runs, for `amd64` or `arm64`. */
  'GET /swarm/packages/{architecture}': {
    role: 'admin',
    long: true,
    download: 'application/vnd.debian.binary-package',
  },
  /** Unpacks a small image on this node, runs it on the default bridge, and removes both. */
  'POST /system/probe': {
    role: 'admin',
    reply: z.object({
      /** Why no container could start. Missing after a success. */
      Error: z.optional(z.string()),
      /** After a success: why stacks get no user namespaces on this node. Empty if they do. */
      UserNamespaceProblem: z.optional(z.string()),
    }),
  },
  /** Gives each of the host's programs a small job in its sandbox. */
  'POST /system/probe/programs': { role: 'admin', reply: z.array(ProgramJob) },
  /** Returns the programs of this node from which `essaim migrate` makes the image of its helpers. */
  'GET /migration/programs': { role: 'admin', download: 'application/gzip' },
} satisfies RouteTable

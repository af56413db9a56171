/** Problems and alerts. */
import * as z from 'zod/mini'
import { ALERT_FORMATS, ALERT_SEVERITIES } from '../allowed-values.ts'
import { FLAG, INTEGER, TEXT, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'

export const ProblemKind = z.enum([
  'no-majority',
  'majority-at-risk',
  'node-down',
  'node-fault',
  'node-condition',
  'internal-fault',
  'network',
  'subnet-overlap',
  'disk-full',
  'point-deleted',
  'points-missing',
  'replicas-missing',
  'start-waiting',
  'stopped-after-reboot',
  'not-spread',
  'crash-loop',
  'unhealthy',
  'out-of-memory',
  'evicted',
  'memory-growth',
  'move-skipped',
  'cpu-saturated',
  'out-of-pids',
  'update-paused',
  'job-failed',
  'release-failed',
  'git-unreachable',
  'git-undeployed',
  'git-drift',
  'builder-missing',
  'not-contained',
  'port-blocked',
  'port-exposed',
  'port-taken',
  'exceeds-grants',
  'unreviewed-grant',
  'route-conflict',
  'proxy',
  'proxy-limit',
  'route-invalid',
  'route-lost',
  'route-errors',
  'certificate',
  'backup',
  'no-backup',
  'automation-paused',
  'volume',
  'copy-lags',
  'key-expiry',
  'alert-undelivered',
  'maintenance',
  'move-unfinished',
])
export type ProblemKind = Infer<typeof ProblemKind>

export const ProblemSubject = z.object({
  Type: z.enum(['cluster', 'node', 'stack', 'service', 'network', 'volume', 'domain', 'alert', 'user']),
  /** '' if the subject has no id. */
  ID: TEXT,
  Name: TEXT,
})
export type ProblemSubject = Infer<typeof ProblemSubject>

/** One cause, with its effects. The texts may quote containers and nodes, without control characters. */
export const Problem = z.object({
  /** The same for as long as the problem lasts, and on every manager. */
  ID: TEXT,
  Kind: ProblemKind,
  /** `critical`: something does not work now. `warning`: it works, but is at risk or not as it was deployed. */
  Severity: z.enum(['critical', 'warning']),
  Subject: ProblemSubject,
  /** The subject's stack, or ''. */
  Stack: TEXT,
  /** One sentence: what is wrong, and why. */
  Message: TEXT,
  /** The part of `Message` that says why, if it has one. */
  Reason: z.optional(TEXT),
  /** For a problem that a task or a release shows: the code of its cause. */
  CauseCode: z.optional(TEXT),
  /** One sentence: what to do. Commands are in double quotes. */
  Advice: TEXT,
  /** The names of the services that lack tasks because of this problem. */
  Services: TEXTS,
  /** Null if the cluster has not recorded when it began. */
  Since: z.nullable(TIME),
})
export type Problem = Infer<typeof Problem>

export const StoppedService = z.object({
  Name: TEXT,
  Stack: TEXT,
  /** The stopped replicas, such as `shop_web.2`. Absent if all are stopped. */
  Replicas: z.optional(z.array(TEXT)),
  /** Its replicated volumes that do not fail over until one of their services is started. */
  WaitingFailovers: z.optional(z.array(TEXT)),
  /** A start is refused, because the service exceeds the grants of its stack. */
  LacksGrant: z.optional(z.boolean()),
  /** A start is refused, because a failed release may have migrated the data without updating the service. */
  HasMissedRelease: z.optional(z.boolean()),
})
export type StoppedService = Infer<typeof StoppedService>

/** The tags of one stack that pointed to another version at the last daily check. */
export const NewerImages = z.object({
  Stack: TEXT,
  Images: TEXTS,
  /** Those from which its running images were built. */
  BaseImages: TEXTS,
  /** The stack is deployed from a repository. */
  FollowsGit: FLAG,
})
export type NewerImages = Infer<typeof NewerImages>

/** A drained node that is not empty yet. */
export const NodeDrain = z.object({
  NodeID: TEXT,
  /** Its hostname. */
  Node: TEXT,
  /** Each continues "the drain waits for", such as `volume shop_db to move to worker-1`. */
  WaitsFor: TEXTS,
})
export type NodeDrain = Infer<typeof NodeDrain>

/** A viewer or deployer gets the problems of nodes and of its own stacks. */
export const ClusterStatus = z.object({
  /** Critical ones first. */
  Problems: z.array(Problem),
  /** False if this manager has no leader. Its facts may then be old. */
  HasMajority: FLAG,
  Nodes: INTEGER,
  Services: INTEGER,
  /** A sentence about the upgrade or reboot that is under way. Only for admins. */
  Maintenance: z.optional(TEXT),
  /** The drains that are under way. They are no problems, and cause no alerts. Only for admins. */
  Drains: z.optional(z.array(NodeDrain)),
  /** Sentences about a due reboot and an old build, which are no problems. Only for admins. */
  Reminder: z.optional(TEXT),
  /** The services that users have stopped, which are no problems either. */
  Stopped: z.optional(z.array(StoppedService)),
  /** Available updates. They are no problems, and cause no alerts. */
  NewerImages: z.optional(z.array(NewerImages)),
})
export type ClusterStatus = Infer<typeof ClusterStatus>

/** What a target gets. Managers of version 0.7 neither return nor read these fields. */
export const AlertSubscription = z.object({
  /** Only what affects these stacks, which need not exist yet. Default: everything. */
  Stacks: z.optional(TEXTS),
  /** The lowest severity of problems. Default: `warning`. With `none`, the target gets only releases. */
  Severity: z.optional(z.enum(ALERT_SEVERITIES)),
  /** The target also gets each completed release and rollback. */
  Releases: z.optional(z.boolean()),
})
export type AlertSubscription = Infer<typeof AlertSubscription>

export const AlertCreateRequest = z.object({
  /** `https://…`, `http://…`, or `smtp[s]://user:password@host:port`. */
  URL: z.optional(TEXT),
  /** Default: the format, with a number if that name is taken. */
  Name: z.optional(TEXT),
  /** json, slack, discord, ntfy, email or heartbeat. Default: by the URL. */
  Format: z.optional(TEXT),
  /** Only for e-mail. */
  To: z.optional(TEXTS),
  /** Only for e-mail. Default: the first recipient. */
  From: z.optional(TEXT),
  /** The PEM of an authority that is trusted for this target, in addition to the public ones. */
  CA: z.optional(TEXT),
  ...AlertSubscription.shape,
})
export type AlertCreateRequest = Infer<typeof AlertCreateRequest>

export const AlertTarget = z.object({
  Name: TEXT,
  Format: z.enum(ALERT_FORMATS),
  /** Only scheme, host and port: the rest of a webhook's URL is its password. */
  URL: TEXT,
  To: TEXTS,
  From: z.optional(TEXT),
  CA: z.optional(TEXT),
  ...AlertSubscription.shape,
  /** Why the last message did not arrive, or ''. */
  Error: TEXT,
})
export type AlertTarget = Infer<typeof AlertTarget>

export const AlertPlan = z.object({
  ...AlertTarget.shape,
  ChangesURL: FLAG,
  /** The names of the other targets that get the same messages at the same address. */
  Duplicates: TEXTS,
})
export type AlertPlan = Infer<typeof AlertPlan>

export const AlertTestReply = z.object({
  /** '' if the target has accepted the message. */
  Error: TEXT,
})
export type AlertTestReply = Infer<typeof AlertTestReply>

export const STATUS_ROUTES = {
  /** Says what is wrong with the cluster. Every manager responds, even without a majority. */
  'GET /status': { role: 'viewer', reply: ClusterStatus },
  /** Returns the versions, checks and logs of the nodes that respond, without secrets. It needs no majority. */
  'POST /system/support-bundle': { role: 'admin', long: true, download: 'text/plain' },
  /** Lists the targets of alerts. */
  'GET /alerts': { role: 'admin', reply: z.array(AlertTarget) },
  /** Adds a target of alerts. If the cluster has this target already, returns that one. */
  'POST /alerts/create': { role: 'admin', body: AlertCreateRequest, status: 201, reply: AlertTarget },
  /** Replaces the settings of a target. Only a `URL` that is absent keeps its value. */
  'POST /alerts/{name}/update': { role: 'admin', body: AlertCreateRequest, reply: AlertTarget },
  /** Checks a new or changed target, and returns it as it would be stored. Changes nothing. */
  'POST /alerts/{name}/plan': { role: 'admin', body: AlertCreateRequest, reply: AlertPlan },
  /** Sends a test message to a target. */
  'POST /alerts/{name}/test': { role: 'admin', reply: AlertTestReply },
  /** Removes a target of alerts. */
  'DELETE /alerts/{name}': { role: 'admin', status: 204 },
} satisfies RouteTable

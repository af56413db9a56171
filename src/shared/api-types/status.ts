/** The JSON of the routes `/status` and `/alerts`, which Docker does not have. Times are in RFC 3339. */

export type ProblemKind =
  | 'no-majority'
  | 'majority-at-risk'
  | 'node-down'
  | 'node-fault'
  | 'network'
  | 'subnet-overlap'
  | 'disk-full'
  | 'replicas-missing'
  | 'crash-loop'
  | 'out-of-memory'
  | 'update-paused'
  | 'job-failed'
  | 'release-failed'
  | 'git-unreachable'
  | 'git-undeployed'
  | 'git-drift'
  | 'route-conflict'
  | 'proxy'
  | 'route-invalid'
  | 'route-lost'
  | 'route-errors'
  | 'certificate'
  | 'backup'
  | 'no-backup'
  | 'automation-paused'
  | 'volume'
  | 'copy-lags'
  | 'key-expiry'
  | 'alert-undelivered'
  | 'maintenance'

export interface ProblemSubject {
  readonly Type: 'cluster' | 'node' | 'stack' | 'service' | 'network' | 'volume' | 'domain' | 'alert' | 'user'
  /** '' if the subject has no id. */
  readonly ID: string
  readonly Name: string
}

/** One cause, with its effects. The texts may quote containers and nodes, without control characters. */
export interface Problem {
  /** The same for as long as the problem lasts, and on every manager. */
  readonly ID: string
  readonly Kind: ProblemKind
  /** `critical`: something does not work now. `warning`: it works, but is at risk or not as it was deployed. */
  readonly Severity: 'critical' | 'warning'
  readonly Subject: ProblemSubject
  /** The subject's stack, or ''. */
  readonly Stack: string
  /** One sentence: what is wrong, and why. */
  readonly Message: string
  /** One sentence: what to do. Commands are in double quotes. */
  readonly Advice: string
  /** The names of the services that lack tasks because of this problem. */
  readonly Services: readonly string[]
  /** Null if the cluster has not recorded when it began. */
  readonly Since: string | null
}

/**
 * The response of `GET /status`. Every manager answers it, also without a majority. A viewer or deployer gets the
 * problems of nodes and of its own stacks.
 */
export interface ClusterStatus {
  /** Critical ones first. */
  readonly Problems: readonly Problem[]
  /** False if this manager has no leader. Its facts may then be old. */
  readonly HasMajority: boolean
  readonly Nodes: number
  readonly Services: number
  /** A sentence about the upgrade or reboot that is under way. Only for admins. */
  readonly Maintenance?: string
}

/** `heartbeat` gets no alerts. It is called every minute while the managers have a majority. */
export const ALERT_FORMATS = ['json', 'slack', 'discord', 'ntfy', 'email', 'heartbeat'] as const
export type AlertFormat = (typeof ALERT_FORMATS)[number]

/** The body of `POST /alerts/create`, which answers with an `AlertTarget`. `DELETE /alerts/{name}` removes one. */
export interface AlertCreateRequest {
  /** `https://…`, `http://…`, or `smtp[s]://user:password@host:port`. */
  readonly URL?: string | undefined
  /** Default: the format, with a number if that name is taken. */
  readonly Name?: string | undefined
  /** Default: by the URL. */
  readonly Format?: string | undefined
  /** Only for e-mail. */
  readonly To?: readonly string[] | undefined
  /** Only for e-mail. Default: the first recipient. */
  readonly From?: string | undefined
  /** The PEM of an authority that is trusted for this target, in addition to the public ones. */
  readonly CA?: string | undefined
}

/** An entry of `GET /alerts`. */
export interface AlertTarget {
  readonly Name: string
  readonly Format: AlertFormat
  /** Only scheme, host and port: the rest of a webhook's URL is its password. */
  readonly URL: string
  readonly To: readonly string[]
  /** Why the last message did not arrive, or ''. */
  readonly Error: string
}

/** The response of `POST /alerts/{name}/test`. */
export interface AlertTestReply {
  /** '' if the target has accepted the message. */
  readonly Error: string
}

/** The beginning or the end of one problem. It may arrive twice. It is also repeated when a warning becomes critical. */
export interface AlertNotice {
  /** The same for the beginning and the end. A problem that returns later gets a new one. */
  readonly ID: string
  readonly State: 'firing' | 'resolved' | 'test'
  /** The cluster's id. */
  readonly Cluster: string
  /** For people. */
  readonly Text: string
  readonly StartedAt: string
  readonly EndedAt: string | null
  /** Null in a test. */
  readonly Problem: Problem | null
}

/** What a webhook with the format `json` receives: the most important notice of a round, with a `Text` about all. */
export interface AlertMessage extends AlertNotice {
  /** All notices of the round, the most important first. They have the same `State`. Empty in a test. */
  readonly Alerts: readonly AlertNotice[]
}

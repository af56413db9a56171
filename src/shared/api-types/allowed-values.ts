/** The values that routes accept. The schemas check them, and clients offer them without loading a schema. */

/** Each role may do all that the roles before it may. */
export const ROLES = ['viewer', 'deployer', 'admin'] as const
export type UserRole = (typeof ROLES)[number]

/** The permissions that an admin can grant, each with its flag of `essaim user` or `essaim stack grant`. */
export const GRANTS = {
  Stacks: { flag: 'stack', help: 'Stack that the user may see or deploy' },
  ViewedStacks: { flag: 'view', help: 'Further stack that a deployer may only see, as a viewer does' },
  Domains: { flag: 'domain', help: 'Host name for routes, or *.example.org for all unused names below it' },
  Ports: { flag: 'port', help: 'Port or range that may be published, such as 8080, 9000-9010 or 127.0.0.1:5432' },
  Networks: { flag: 'network', help: 'Network of others that services may join' },
  Secrets: { flag: 'secret', help: 'Secret of others that services may use' },
  Configs: { flag: 'config', help: 'Config of others that services may use' },
  Volumes: { flag: 'volume', help: 'Volume of others that services may mount, as NAME or NAME:ro' },
  Middlewares: { flag: 'middleware', help: 'HTTP middleware of others that routes may use' },
  HostFolders: { flag: 'host-folder', help: 'Directory of the nodes that services may mount, as PATH or PATH:ro' },
  Registries: { flag: 'registry', help: 'Registry that may be used in addition to the large public ones' },
  Images: { flag: 'image', help: "Image on the managers that may be used without a registry's permission" },
  Reach: {
    flag: 'reach',
    help: 'What a contained stack may call: metadata or node-ports; a change replaces its tasks',
  },
} as const
export type GrantName = keyof typeof GRANTS
export const GRANT_NAMES = Object.keys(GRANTS) as readonly GrantName[]

/** From the lowest to the highest. */
export const HISTORY_LEVELS = ['info', 'warning', 'error'] as const
export type HistoryLevel = (typeof HISTORY_LEVELS)[number]

/** The most records that one query of the history or the audit log returns. */
export const MAX_QUERY_RECORDS = 10_000

/** The largest value of `tail` in a search of logs. */
export const MAX_LOG_TAIL = 10_000

export const METRIC_NAMES = [
  /** CPUs in use: 1 is one full core. */
  'Cpu',
  /** Bytes, without the page cache that the kernel can drop. */
  'Memory',
  /** Bytes per second. */
  'DiskRead',
  'DiskWrite',
  'NetworkIn',
  'NetworkOut',
  /** Tasks that ended without being told to, in the whole step. Jobs that succeed do not count. */
  'Restarts',
  /** Bytes on the file system of the data root. Nodes only. */
  'DiskUsed',
  'DiskSize',
  /** HTTP requests per second. Not for tasks. */
  'Requests',
  /** Responses with a status of 500 or more, per second. */
  'Errors',
  /** Milliseconds until the task's response began. Estimated from a histogram. */
  'LatencyP50',
  'LatencyP95',
  'LatencyP99',
] as const
export type MetricName = (typeof METRIC_NAMES)[number]

export const SERIES_KINDS = ['node', 'service', 'task', 'route'] as const
export type SeriesKind = (typeof SERIES_KINDS)[number]

/** `heartbeat` gets no alerts. It is called every minute while the managers have a majority. */
export const ALERT_FORMATS = ['json', 'slack', 'discord', 'ntfy', 'email', 'heartbeat'] as const
export type AlertFormat = (typeof ALERT_FORMATS)[number]

/** The lowest severity that a target of alerts gets. With `none`, it gets only releases. */
export const ALERT_SEVERITIES = ['warning', 'critical', 'none'] as const
export type AlertSeverity = (typeof ALERT_SEVERITIES)[number]

/** The JSON of the routes `/http`, which Docker does not have. */

/** The body of `POST /http/enable`. Settings that are absent keep their value. */
export interface HttpEnableRequest {
  readonly HttpPort?: number
  readonly HttpsPort?: number
  readonly TrustedProxies?: readonly string[]
  readonly RedirectToHttps?: boolean
  readonly Email?: string
  readonly AcmeDirectory?: string
  readonly AcmeCA?: string
  readonly EabKeyID?: string
  readonly EabSecret?: string
  readonly Challenge?: string
  readonly DnsProvider?: string
  readonly DnsSecret?: string
  readonly DnsResolver?: string
}

/** The traffic of a route during the last minute. */
export interface RouteFigures {
  readonly RequestsPerSecond: number
  /** Responses with a status of 500 or more. */
  readonly ErrorsPerSecond: number
  readonly Latencies: readonly (readonly [latencyMs: number, requests: number])[]
}

export interface NodeRoute extends RouteFigures {
  /** `<service>/<router>` */
  readonly ID: string
  readonly Rule: string
  readonly Schemes: readonly string[]
  /** The names for which the route needs certificates. */
  readonly Domains: readonly string[]
  readonly Service: string
  /** The stack of the service or container that declares the route, or ''. */
  readonly Stack: string
  /** Why the route serves no requests, or ''. */
  readonly Problem: string
  /** Which hosts the route of a deployer has lost to other stacks, as the rest of a sentence, or ''. */
  readonly Loss: string
  readonly Tasks: number
  readonly HealthyTasks: number
}

/** What one node tells a manager about its proxy. */
export interface NodeHttpReport {
  /** Why the proxy does not work correctly, or ''. */
  readonly Problem: string
  readonly Warnings: readonly string[]
  readonly Routes: readonly NodeRoute[]
}

/** A route with the traffic of all nodes. */
export interface HttpRoute extends Omit<NodeRoute, 'Latencies'> {
  /** Time until the task's response began. Null without requests. */
  readonly P50Ms: number | null
  readonly P99Ms: number | null
}

/** The certificate that the nodes present for a name. Times are in RFC 3339. */
export interface DomainCertificate {
  readonly Domain: string
  /** `valid`, `expired` or `self-signed`. */
  readonly State: string
  /** The authority's host, `secret NAME`, or ''. */
  readonly Source: string
  readonly Expires: string | null
  /** Why the certificate is missing or not renewed, or ''. */
  readonly Reason: string
  readonly NextAttempt: string | null
}

/** The response of `GET /http`. */
export interface HttpStatus extends Required<HttpEnableRequest> {
  readonly Enabled: boolean
  readonly Nodes: readonly { readonly ID: string; readonly Hostname: string; readonly Problem: string }[]
  readonly Routes: readonly HttpRoute[]
  readonly Certificates: readonly DomainCertificate[]
  /** The problems of `GET /status` that concern proxies, routes and certificates, and then mistakes in labels. */
  readonly Warnings: readonly string[]
}

/** The body of `POST /http/import`: Traefik's configuration, with one key for each value. */
export interface HttpImportRequest {
  readonly Values?: Readonly<Record<string, string>>
}

/** A middleware, router or other part of Traefik's configuration. `GET /http/import` lists them. */
export interface ImportedItem {
  /** Such as `middleware/auth`. */
  readonly Name: string
  /** Why its routes refuse their requests, or ''. */
  readonly Problem: string
  /** What has no effect. */
  readonly Warnings: readonly string[]
}

/** The response of `POST /http/import`. */
export interface HttpImportReply {
  readonly Items: readonly ImportedItem[]
  /** A sentence for each section that was left out. */
  readonly Skipped: readonly string[]
}

export interface TraceStep {
  readonly Step: string
  readonly Result: 'ok' | 'warning' | 'failed'
  readonly Detail: string
}

export interface AccessLogEntry {
  /** When the request ended, in RFC 3339. */
  readonly Time: string
  readonly Client: string
  readonly Method: string
  /** Without the query. */
  readonly URL: string
  readonly Status: number
  readonly Bytes: number
  readonly DurationMs: number
  readonly Router: string
  /** `address:port`, or '' if the proxy has answered by itself. */
  readonly Task: string
}

/** The response of `GET /http/logs/{name}`. */
export interface AccessLogReply {
  readonly Entries: readonly (AccessLogEntry & { readonly Node: string })[]
  /** Nodes that could not be asked. */
  readonly Warnings: readonly string[]
}

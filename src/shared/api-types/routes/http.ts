/** The HTTP ingress. */
import * as z from 'zod/mini'
import {
  between,
  FLAG,
  INTEGER,
  NUMBER,
  TEXT,
  TEXT_MAP,
  TEXTS,
  TIME,
  type Infer,
  type RouteTable,
} from './declaration.ts'

/** Settings that are absent keep their value. */
export const HttpEnableRequest = z.object({
  /** On every node; 80 at first. */
  HttpPort: z.optional(INTEGER),
  /** On every node; 443 at first. */
  HttpsPort: z.optional(INTEGER),
  /** Subnets of proxies whose X-Forwarded-* headers are kept, or `cloudflare`. */
  TrustedProxies: z.optional(TEXTS),
  /** Addresses of load balancers, which must begin each connection with a header of the PROXY protocol. */
  ProxyProtocolFrom: z.optional(TEXTS),
  /** Redirects plain requests for hosts that have a certificate; true at first. */
  RedirectToHttps: z.optional(FLAG),
  /** The contact address for the certificate authority. */
  Email: z.optional(TEXT),
  /** The URL of the authority's directory; empty for Let's Encrypt. */
  AcmeDirectory: z.optional(TEXT),
  /** Further roots for the authority and the DNS webhook, as PEM. */
  AcmeCA: z.optional(TEXT),
  /** The key id of the external account binding. */
  EabKeyID: z.optional(TEXT),
  /** The name of the secret with that key. */
  EabSecret: z.optional(TEXT),
  /** `http` or `dns`. */
  Challenge: z.optional(TEXT),
  /** A plugin of acme.sh such as `dns_cf`, `rfc2136://host`, the URL of a webhook, or the path of a command. */
  DnsProvider: z.optional(TEXT),
  /** The name of the secret with the provider's credentials. */
  DnsSecret: z.optional(TEXT),
  /** The DNS server that is asked whether a record is visible. */
  DnsResolver: z.optional(TEXT),
})
export type HttpEnableRequest = Infer<typeof HttpEnableRequest>

export const HttpSettingsJson = z.required(HttpEnableRequest)
export type HttpSettingsJson = Infer<typeof HttpSettingsJson>

/** The traffic of a route during the last minute. */
export const RouteFigures = z.object({
  RequestsPerSecond: NUMBER,
  /** Responses with a status of 500 or more. */
  ErrorsPerSecond: NUMBER,
  /** Pairs of a latency in milliseconds and a number of requests. */
  Latencies: z.array(z.tuple([NUMBER, NUMBER])),
})
export type RouteFigures = Infer<typeof RouteFigures>

export const NodeRoute = z.object({
  ...RouteFigures.shape,
  /** `<service>/<router>` */
  ID: TEXT,
  Rule: TEXT,
  Schemes: TEXTS,
  /** The names for which the route needs certificates. */
  Domains: TEXTS,
  Service: TEXT,
  /** The stack of the service or container that declares the route, or ''. */
  Stack: TEXT,
  /** Why the route serves no requests, or ''. */
  Problem: TEXT,
  /** Which hosts the route of a deployer has lost to other stacks, as the rest of a sentence, or ''. */
  Loss: TEXT,
  Tasks: INTEGER,
  HealthyTasks: INTEGER,
})
export type NodeRoute = Infer<typeof NodeRoute>

/** A route with the traffic of all nodes. */
export const HttpRoute = z.object({
  ...z.omit(NodeRoute, { Latencies: true }).shape,
  /** Time until the task's response began. Null without requests. */
  P50Ms: z.nullable(NUMBER),
  P99Ms: z.nullable(NUMBER),
})
export type HttpRoute = Infer<typeof HttpRoute>

/** The certificate that the nodes present for a name. Times are in RFC 3339. */
export const DomainCertificate = z.object({
  Domain: TEXT,
  /** `valid`, `expired` or `self-signed`. */
  State: TEXT,
  /** The authority's host, `secret NAME`, or ''. */
  Source: TEXT,
  Expires: z.nullable(TIME),
  /** Why the certificate is missing or not renewed, or ''. */
  Reason: TEXT,
  NextAttempt: z.nullable(TIME),
})
export type DomainCertificate = Infer<typeof DomainCertificate>

export const HttpStatus = z.object({
  ...HttpSettingsJson.shape,
  ProxyProtocolFrom: TEXTS,
  Enabled: FLAG,
  Nodes: z.array(z.object({ ID: TEXT, Hostname: TEXT, Problem: TEXT })),
  Routes: z.array(HttpRoute),
  Certificates: z.array(DomainCertificate),
  /** The problems of `GET /status` that concern proxies, routes and certificates, and then mistakes in labels. */
  Warnings: TEXTS,
})
export type HttpStatus = Infer<typeof HttpStatus>

export const HttpImportRequest = z.object({
  /** Traefik's configuration, with keys such as `http.routers.blog.rule`. */
  Values: z.optional(TEXT_MAP),
})
export type HttpImportRequest = Infer<typeof HttpImportRequest>

/** A middleware, router or other part of Traefik's configuration. `GET /http/import` lists them. */
export const ImportedItem = z.object({
  /** Such as `middleware/auth`. */
  Name: TEXT,
  /** Why its routes refuse their requests, or ''. */
  Problem: TEXT,
  /** What has no effect. */
  Warnings: TEXTS,
})
export type ImportedItem = Infer<typeof ImportedItem>

export const HttpImportReply = z.object({
  Items: z.array(ImportedItem),
  /** A sentence for each section that was left out. */
  Skipped: TEXTS,
})
export type HttpImportReply = Infer<typeof HttpImportReply>

export const TraceStep = z.object({
  Step: TEXT,
  Result: z.enum(['ok', 'warning', 'failed']),
  Detail: TEXT,
})
export type TraceStep = Infer<typeof TraceStep>

export const AccessLogEntry = z.object({
  /** When the request ended, in RFC 3339. */
  Time: TIME,
  Client: TEXT,
  Method: TEXT,
  /** Without the query. */
  URL: TEXT,
  Status: INTEGER,
  Bytes: INTEGER,
  DurationMs: NUMBER,
  Router: TEXT,
  /** `address:port`, or '' if the proxy has responded by itself. */
  Task: TEXT,
})
export type AccessLogEntry = Infer<typeof AccessLogEntry>

export const AccessLogReply = z.object({
  Entries: z.array(z.object({ ...AccessLogEntry.shape, Node: TEXT })),
  /** Nodes that could not be asked. */
  Warnings: TEXTS,
})
export type AccessLogReply = Infer<typeof AccessLogReply>

export const ACCESS_LOG_QUERY = z.object({
  /** The number of newest requests. */
  tail: z._default(between(1, 10_000), 100),
})

export const HTTP_ROUTES = {
  /** Returns the settings, the routes with their traffic, and the certificates. */
  'GET /http': {
    role: 'admin',
    query: z.object({
      /** The manager also connects to each task, and counts only those that accept among `HealthyTasks`. */
      probe: z._default(FLAG, false),
    }),
    reply: HttpStatus,
  },
  /** Starts the proxy on every node, or changes its settings. */
  'POST /http/enable': { role: 'admin', body: HttpEnableRequest },
  /** Checks settings, and returns them as `POST /http/enable` would store them. Changes nothing. */
  'POST /http/plan': { role: 'admin', body: HttpEnableRequest, reply: HttpSettingsJson },
  /** Stops the proxies. */
  'POST /http/disable': { role: 'admin' },
  /** Imports Traefik's configuration. */
  'POST /http/import': { role: 'admin', body: HttpImportRequest, reply: HttpImportReply },
  /** Lists what was imported. */
  'GET /http/import': { role: 'admin', reply: z.array(ImportedItem) },
  /** Removes imported items. */
  'DELETE /http/import': {
    role: 'admin',
    query: z.object({
      /** Such as `middleware/auth`. */
      name: TEXTS.check(z.minLength(1)),
    }),
    status: 204,
  },
  /** Explains the way of a request through this node's proxy. */
  'GET /http/trace': {
    role: 'deployer',
    query: z.object({
      /** With `http://` or `https://`. */
      url: TEXT,
      method: z._default(TEXT, 'GET'),
      /** An IP address. The default is one for documentation, and stands for a visitor from the internet. */
      client: z._default(TEXT, '203.0.113.1'),
      /** As `Name: value`. */
      header: z._default(TEXTS, []),
    }),
    reply: z.array(TraceStep),
  },
  /** Returns the last requests for a service, from all nodes. */
  'GET /http/logs/{name}': { role: 'admin', query: ACCESS_LOG_QUERY, reply: AccessLogReply },
  /** Returns the last failed and slow requests of a stack, without their clients, and with tokens masked. */
  'GET /http/errors/{stack}': { role: 'deployer', query: ACCESS_LOG_QUERY, reply: AccessLogReply },
} satisfies RouteTable

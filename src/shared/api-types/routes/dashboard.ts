/** The dashboard and its logins. */
import * as z from 'zod/mini'
import { FLAG, TEXT, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'

export const DashboardStatus = z.object({
  /** Where the managers serve the dashboard, or '' if they do not. */
  URL: TEXT,
  /** What keeps browsers from reaching it, as sentences. */
  Warnings: TEXTS,
})
export type DashboardStatus = Infer<typeof DashboardStatus>

export const DashboardLink = z.object({
  User: TEXT,
  URL: TEXT,
  Expires: TIME,
})
export type DashboardLink = Infer<typeof DashboardLink>

export const DashboardSession = z.object({
  ID: TEXT,
  User: TEXT,
  /** False for a link that nobody has opened yet. */
  Started: FLAG,
  Created: TIME,
  Expires: TIME,
  /** The client's IP address at the login. */
  Address: TEXT,
  /** What the browser has claimed, such as `Firefox on Linux`. */
  Browser: TEXT,
  /** True for the session of this request. */
  Current: FLAG,
})
export type DashboardSession = Infer<typeof DashboardSession>

export const DASHBOARD_ROUTES = {
  /** Says where the managers serve the dashboard. */
  'GET /dashboard': { role: 'viewer', reply: DashboardStatus },
  /** Lets the managers serve the dashboard under a host name. */
  'POST /dashboard/enable': {
    role: 'admin',
    body: z.object({ Domain: TEXT.check(z.minLength(1, 'is required: use a host name such as cluster.example.org')) }),
    reply: DashboardStatus,
  },
  /** Stops serving the dashboard. */
  'POST /dashboard/disable': { role: 'admin', reply: DashboardStatus },
  /** Creates a link that logs a user in. Only admins may name another user than themselves. */
  'POST /dashboard/links': { role: 'viewer', body: z.object({ User: z.optional(TEXT) }), reply: DashboardLink },
  /** Lists sessions and unused links. Only admins get those of other users. */
  'GET /dashboard/sessions': { role: 'viewer', reply: z.array(DashboardSession) },
  /** Ends a session. */
  'DELETE /dashboard/sessions/{id}': { role: 'viewer', reply: z.object({}) },
} satisfies RouteTable

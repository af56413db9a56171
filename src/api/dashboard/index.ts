/**
 * The web server of the dashboard, for `essaim dashboard` and for the managers. It serves the page's files, and passes
 * the page's calls on to the Engine API. It has no permissions of its own. docs/design/dashboard.md has the design.
 */
export { createDashboardServer, type DashboardBackend } from './server.ts'
export { createCode, createToken, hashSecret, readBearer } from '../../shared/base/bearer-tokens.ts'

/**
 * The routes of the API that Docker does not have, with one file for each feature. Each is declared only here. The
 * server's checks, the types of handlers and clients, and docs/reference/openapi.yaml derive from the declarations, and
 * the doc comments become that file's descriptions. See "Add a route" in HACKING.md.
 *
 * Clients import only types from this directory, so that they never load zod.
 */
import { BACKUP_ROUTES } from './backups.ts'
import { CONTAINMENT_ROUTES } from './containment.ts'
import { DASHBOARD_ROUTES } from './dashboard.ts'
import { FORECAST_ROUTES } from './forecast.ts'
import { GIT_ROUTES } from './git.ts'
import { HISTORY_ROUTES } from './history.ts'
import { HTTP_ROUTES } from './http.ts'
import { IMAGE_ROUTES } from './images.ts'
import { KEY_ROUTES } from './keys.ts'
import { LOG_ROUTES } from './logs.ts'
import { MAINTENANCE_ROUTES } from './maintenance.ts'
import { METRICS_ROUTES } from './metrics.ts'
import { PULL_ROUTES } from './pulls.ts'
import { RELEASE_ROUTES } from './releases.ts'
import { RUN_ROUTES } from './runs.ts'
import { STACK_EXPORT_ROUTES } from './stack-export.ts'
import { STACK_VARIABLE_ROUTES } from './stack-variables.ts'
import { STATUS_ROUTES } from './status.ts'
import { STOP_ROUTES } from './stops.ts'
import { USER_ROUTES } from './users.ts'
import { VOLUME_HISTORY_ROUTES } from './volume-history.ts'
import { VOLUME_ROUTES } from './volumes.ts'

export const OWN_ROUTES = {
  ...BACKUP_ROUTES,
  ...CONTAINMENT_ROUTES,
  ...DASHBOARD_ROUTES,
  ...FORECAST_ROUTES,
  ...GIT_ROUTES,
  ...HISTORY_ROUTES,
  ...HTTP_ROUTES,
  ...IMAGE_ROUTES,
  ...KEY_ROUTES,
  ...LOG_ROUTES,
  ...MAINTENANCE_ROUTES,
  ...METRICS_ROUTES,
  ...RELEASE_ROUTES,
  ...RUN_ROUTES,
  ...STACK_EXPORT_ROUTES,
  ...STACK_VARIABLE_ROUTES,
  ...STATUS_ROUTES,
  ...STOP_ROUTES,
  ...PULL_ROUTES,
  ...USER_ROUTES,
  ...VOLUME_HISTORY_ROUTES,
  ...VOLUME_ROUTES,
}

export type OwnRoutes = typeof OWN_ROUTES
/** Such as `GET /stacks/{name}`. */
export type OwnRoute = keyof OwnRoutes

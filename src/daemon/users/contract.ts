import type { ControlClient } from '../../api/control-client.ts'
import type { ApiRoute } from '../../api/route.ts'
import type { ApiServer } from '../../api/server.ts'
import type { HistoryStore } from '../../monitoring/history/index.ts'
import type { RouteParts } from '../serve-api/api-routes.ts'

/** The node components that the API for users needs. */
export interface UserNeeds {
  readonly parts: RouteParts
  /** Has the permissions of an admin. */
  readonly control: ControlClient
  readonly historyStore: HistoryStore
  /** Returns true for the route of a `NodePart`. If it is open to other roles than admin, it must check `ctx.user`. */
  filtersItself(route: ApiRoute): boolean
  /** Returns a new server with all routes, so that users cannot take the connections of the local socket. */
  createServer(connections: number): ApiServer
}

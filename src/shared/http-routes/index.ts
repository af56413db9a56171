/**
 * Turns Traefik's labels into routes. This directory is pure and knows no proxy. Managers use it for warnings and
 * certificates, and nodes for their proxy.
 *
 * `parseRoutes` reads the labels of one service or container, and `linkRoutes` combines all of them. Neither throws
 * because of a label. A route that cannot work as declared refuses its requests, and says why.
 */
export type { Balancer } from './balancers.ts'
export { HostClaims } from './host-claims.ts'
export { loginHosts, loginMembers, toServiceMember, type StackMember } from './hosts.ts'
export { addImport, importedItems, importedService, itemOf } from './imported.ts'
export { isAddressRange, type Labels } from './label-tree.ts'
export { certificateRequests, parseRoutes, PRIORITY_LIMIT, routeLabels, wantsRoutes } from './labels.ts'
export type { Declarations, Router } from './labels.ts'
export { combineRoutes, describeLoss, Linker, linkRoutes, mayRedirect, warningsOf } from './link.ts'
export { listRivals } from './rivals.ts'
export type { LinkedSource, Route, RouteOrigin, RouteSource } from './route.ts'
export { isOpenLimit, parseUser } from './middlewares.ts'
export type { ClientStrategy, Headers, LimitKey, Middleware } from './middlewares.ts'
export { ADDED_HEADERS_LIMIT_BYTES } from './sizes.ts'
export { escapePattern } from './pattern.ts'
export { isGuarded } from './plain-routers.ts'
export { listNewRoutedPorts, listRoutedPorts, listTargetPorts } from './ports.ts'
export {
  hostOf,
  hostsOf,
  isExactHost,
  isPlainTerm,
  KEPT_ESCAPES,
  parseRule,
  type Condition,
  type Term,
} from './rule.ts'
export { storedName, trustedBy, type Scheme, type TraefikSettings } from './settings.ts'
export { CONFINED_LABEL } from '../base/stack-labels.ts'
export { IMPORTED_ID, originsOfServices, settingsOf, sourcesOfServices } from './sources.ts'
export { guessDeclarations, listProtectingLabels } from './stand-in.ts'

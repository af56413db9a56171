/** Handlers for the settings of the HTTP ingress, and its checks of services. */
import assert from 'node:assert/strict'
import type {
  HttpImports,
  HttpState,
  ImportHttpRequest,
  RemoveHttpImportsRequest,
  UpdateHttpRequest,
} from '../../../../proto/gen/control.ts'
import { AcmeSettings, HttpSettings, type Cluster, type Service } from '../../../../proto/gen/objects.ts'
import { failedPrecondition, notFound } from '../../../shared/base/errors.ts'
import { LIMITS, requireWithinLimit } from '../../../shared/base/limits.ts'
import { asksForEncryption } from '../../../shared/networks/overlay-encryption.ts'
import {
  addImport,
  importedItems,
  itemOf,
  isAddressRange,
  wantsRoutes,
  warningsOf,
} from '../../../shared/http-routes/index.ts'
import { certificateStates, validateAcmeSettings } from '../../acme/index.ts'
import { findIngress } from '../../allocator/index.ts'
import { declaredHttpServices, hasRoutes } from '../../http-routes/http-services.ts'
import { findPublisher, listProxyPorts } from '../../facts/published-ports.ts'
import { containerOf, isOnHostNetwork } from '../../facts/service-state.ts'
import type { ReadView, WriteView } from '../../store/contract.ts'
import { isProxyName } from '../../http-routes/trusted-proxies.ts'
import { linkOwnRoutes, ON_HOST_NETWORK } from './lost-routes.ts'
import { warnOfAllowedNodes, warnOfTrustedNodes } from './node-ranges.ts'
import type { ControlParts } from '../parts.ts'
import { parseProxySenders, warnOfSendingNodes } from './proxy-protocol.ts'
import { badField } from '../../../shared/validation/bad-field.ts'

export { checkRouteLimits } from './lost-routes.ts'

/** The defaults apply only to a cluster that has never had settings, so an upgrade changes no running site. */
function httpSettings(cluster: Cluster | undefined): HttpSettings {
  return cluster?.http ?? HttpSettings.create({ httpPort: 80, httpsPort: 443, redirectsToHttps: true })
}

export function httpHandlers({ store, systemClock }: ControlParts) {
  const state = (): HttpState => store.view((view) => toState(view, (systemClock ?? store.clock).wallMs()))
  return {
    async getHttp(): Promise<HttpState> {
      return state()
    },

    async updateHttp(request: UpdateHttpRequest): Promise<HttpState> {
      await store.update((view) => writeSettings(view, request))
      return state()
    },

    async planHttp(request: UpdateHttpRequest): Promise<HttpState> {
      const http = store.draft((view) => writeSettings(view, request))
      return { settings: { ...http, imported: {} }, certificates: [], warnings: [] }
    },

    async importHttp({ values }: ImportHttpRequest): Promise<HttpImports> {
      const { names, skipped } = await store.update((view) => {
        const cluster = view.cluster()
        assert(cluster !== undefined)
        const result = addImport(httpSettings(cluster).imported, values)
        view.update('cluster', { ...cluster, http: { ...httpSettings(cluster), imported: result.labels } })
        return result
      })
      return { items: store.view(listImports).filter(({ name }) => names.includes(name)), skipped }
    },

    async listHttpImports(): Promise<HttpImports> {
      return { items: store.view(listImports), skipped: [] }
    },

    async removeHttpImports({ names }: RemoveHttpImportsRequest): Promise<object> {
      await store.update((view) => {
        const cluster = view.cluster()
        const stored = Object.entries(httpSettings(cluster).imported)
        const known = new Set(stored.map(([key]) => itemOf(key)))
        const missing = names.find((name) => !known.has(name))
        if (cluster === undefined || missing !== undefined)
          throw notFound(
            'no-such-import',
            `${missing ?? ''} was not imported; "essaim http imported ls" lists the names`,
          )
        const imported = Object.fromEntries(stored.filter(([key]) => !names.includes(itemOf(key) ?? '')))
        view.update('cluster', { ...cluster, http: { ...httpSettings(cluster), imported } })
      })
      return {}
    },
  }
}

const listImports = (view: ReadView) => importedItems(declaredHttpServices(view))

function writeSettings(view: WriteView, request: UpdateHttpRequest): HttpSettings {
  const cluster = view.cluster()
  if (cluster === undefined || (request.enabled && findIngress(view) === undefined)) {
    const command = 'essaim network create --driver overlay --ingress ingress'
    throw failedPrecondition('no-ingress', `the HTTP ingress needs the ingress network: run "${command}"`)
  }
  const http = changed(view, request)
  if (http.enabled && http.acme) validateAcmeSettings(view, http.acme)
  view.update('cluster', { ...cluster, http })
  return http
}

function changed(view: ReadView, request: UpdateHttpRequest): HttpSettings {
  const current = httpSettings(view.cluster())
  const { enabled, httpPort = current.httpPort, httpsPort = current.httpsPort } = request
  for (const [field, port] of Object.entries({ HttpPort: httpPort, HttpsPort: httpsPort })) {
    if (port < 1 || port > 65_535) throw badField(field, `${field} must be from 1 to 65535, not ${port}`)
  }
  if (httpPort === httpsPort) throw badField('HttpsPort', 'HttpPort and HttpsPort must differ')
  const trustedProxies = request.trustedProxies?.ranges ?? current.trustedProxies
  const quantity = { field: 'TrustedProxies', what: 'trusted proxies', limit: LIMITS.trustedProxies }
  requireWithinLimit(quantity, trustedProxies.length, current.trustedProxies.length)
  validateTrustedProxies(trustedProxies)
  const acme = AcmeSettings.create({
    ...current.acme,
    ...Object.fromEntries(Object.entries(request.acme ?? {}).filter(([, value]) => value !== undefined)),
    revision: (current.acme?.revision ?? 0) + 1,
  })
  const { redirectsToHttps = current.redirectsToHttps } = request
  const senders = request.proxyProtocolFrom?.ranges
  const proxyProtocolFrom = senders ? parseProxySenders(view, senders) : current.proxyProtocolFrom
  return { ...current, enabled, httpPort, httpsPort, trustedProxies, proxyProtocolFrom, redirectsToHttps, acme }
}

function validateTrustedProxies(entries: readonly string[]): void {
  const invalid = entries.find((entry) => !isAddressRange(entry) && !isProxyName(entry))
  if (invalid !== undefined) {
    const allowed = 'IP addresses, subnets or "cloudflare"'
    throw badField('TrustedProxies', `TrustedProxies must be ${allowed}, not ${JSON.stringify(invalid)}`)
  }
}

function toState(view: ReadView, dateMs: number): HttpState {
  const settings = { ...httpSettings(view.cluster()), imported: {} }
  const taken = listProxyPorts(view).flatMap((port) => {
    const name = findPublisher(view, port)?.spec?.annotations?.name
    if (name === undefined) return []
    return `the service ${name} publishes port ${port} and keeps it; remove the service or its port, and the proxy takes over`
  })
  return {
    settings,
    certificates: certificateStates(view, dateMs),
    warnings: [
      ...taken,
      ...warnOfTrustedNodes(view),
      ...warnOfSendingNodes(view),
      ...[...view.list('service')].flatMap((service) => specWarnings(view, service)),
    ],
  }
}

/** Returns the warnings about the routes of services, which clients print when they create or update them. */
export function routeWarnings(view: ReadView, ...serviceIds: readonly string[]): readonly string[] {
  const services = serviceIds.flatMap((id) => view.get('service', id) ?? [])
  const ofSpecs = services.flatMap((service) => specWarnings(view, service))
  const { own, routes } = linkOwnRoutes(view, services)
  const ofLabels = own.flatMap((source) => warningsOf(source, routes).map((text) => `${source.name}: ${text}`))
  const ownRoutes = routes.filter(({ source }) => own.includes(source))
  return [...ofLabels, ...warnOfAllowedNodes(view, ownRoutes), ...ofSpecs]
}

/** Returns warnings about routing problems other than errors in the service's labels. */
function specWarnings(view: ReadView, service: Service): readonly string[] {
  const name = service.spec?.annotations?.name ?? ''
  if (!hasRoutes(service, view)) {
    const isMisplaced = view.cluster()?.http?.enabled === true && wantsRoutes(containerOf(service.spec)?.labels ?? {})
    return isMisplaced ? [`${name}: routing labels have no effect on its containers; move them to deploy.labels`] : []
  }
  if (isOnHostNetwork(service, view)) return [`${name}: ${ON_HOST_NETWORK}`]
  const isEncrypted = (id = ''): boolean => asksForEncryption(view.get('network', id)?.spec?.driver?.options ?? {})
  const wantsEncryption = service.spec?.task?.networks.some(({ target }) => isEncrypted(target)) ?? false
  return wantsEncryption && !isEncrypted(findIngress(view)?.id)
    ? [`${name}: requests reach its tasks through the ingress network, which is not encrypted as its own network is`]
    : []
}

/** Keeps the managers of a context in its metadata, which Docker's client leaves alone. */
import type { IncomingHttpHeaders } from 'node:http'
import { isDeepStrictEqual } from 'node:util'
import { CLUSTER_HEADER, MANAGERS_HEADER, NAMES_HEADER } from '../../shared/api-types/system.ts'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { parseHost, type EngineEndpoint } from '../endpoint.ts'
import type { KnownManagers } from '../failover.ts'
import { readContext, writeContext } from './store.ts'

/** More than a cluster should have, with their names. */
const MAX_MANAGERS = 20

export function readOtherManagers(
  configDir: string,
  name: string,
  own: EngineEndpoint,
): Omit<KnownManagers, 'mayReplace'> {
  const { Managers = [], Cluster } = readContext(configDir, name).Metadata
  // `docker context update` may have turned the context to another cluster.
  const isCurrent = Cluster === undefined || Cluster.Host === own.url
  const urls = new Set(isCurrent ? [...Managers, ...(Cluster?.Managers ?? [])] : [])
  urls.delete(own.url)
  return {
    endpoints: [...urls].map((url) => parseHost(url, own.kind === 'tcp' ? own.tls : undefined)),
    clusterId: Cluster?.ID ?? '',
    learn({ endpoint, headers }) {
      const managers = listUrls(own, headers)
      // Only managers have the port for users, so this address will not work again. Docker's client knows no other.
      const hasLeft = own.kind === 'tcp' && Cluster?.Managers.includes(own.url) === true && !managers.includes(own.url)
      const Host = hasLeft ? endpoint.url : own.url
      const learned = { Host, ID: String(headers[CLUSTER_HEADER] ?? ''), Managers: managers }
      if (learned.Managers.length === 0 || isDeepStrictEqual(learned, Cluster)) return
      const {
        Metadata: { Managers: given, ...rest },
        ...meta
      } = readContext(configDir, name)
      const Metadata = { ...rest, ...(isCurrent && given && { Managers: given }), Cluster: learned }
      try {
        const Endpoints = { ...meta.Endpoints, docker: { SkipTLSVerify: false, ...meta.Endpoints.docker, Host } }
        writeContext(configDir, { ...meta, Metadata, ...(hasLeft && { Endpoints }) }, undefined)
      } catch (error) {
        // The directory may be mounted read-only, as in a CI job.
        if (systemErrorCode(error) === undefined) throw error
      }
    },
  }
}

/** Returns the managers' endpoints, with the user and port of the context's own. */
function listUrls(own: EngineEndpoint, headers: IncomingHttpHeaders): readonly string[] {
  const hostsIn = (header: string): readonly string[] =>
    String(headers[header] ?? '')
      .split(',')
      .filter((host) => /^[\w:][\w.:-]*$/.test(host))
      .slice(0, MAX_MANAGERS)
      .map((host) => (host.includes(':') ? `[${host}]` : host))
      .sort()
  if (own.kind === 'ssh') {
    const { user, port } = own.destination
    const before = user ? `${encodeURIComponent(user)}@` : ''
    const after = port ? `:${port}` : ''
    return hostsIn(MANAGERS_HEADER).map((host) => `ssh://${before}${host}${after}`)
  }
  // Only the port for users is on every manager.
  if (own.kind !== 'tcp' || own.tls?.verify !== true || headers[NAMES_HEADER] === undefined) return []
  return [...new Set([...hostsIn(NAMES_HEADER), ...hostsIn(MANAGERS_HEADER)])].map(
    (host) => `tcp://${host}:${own.port}`,
  )
}

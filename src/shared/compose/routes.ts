/** With Compose, Traefik reads the labels of containers. In a cluster, routes come from the labels of services. */
import { resolvePath } from '../base/clean-path.ts'
import { formatCommand } from '../syntax/shell.ts'
import type { ServiceImage } from './builds.ts'
import type { Conversion } from './conversion.ts'
import { relative, resolveFilePath } from './files.ts'
import { withDeploy } from './rewrites.ts'
import type { ComposeService } from './schema.ts'
import { parseLabels, tree } from './values.ts'

type Label = readonly [key: string, value: string]

const TRAEFIK_IMAGE = /(^|\/)traefik(:|@|$)/
const FROM_TRAEFIK = /^FROM[ \t]+(--\S+[ \t]+)*(\S*\/)?traefik([:@\s]|$)/im
const COPIED_FILE = /^(?:COPY|ADD)[ \t]+(?:--\S+[ \t]+)*(\S+)/gim
const SETTINGS_FILE = /\.(ya?ml|toml)$/
const PORT_LABEL = /^traefik\.(.*\.)?(port|server\.url)$/i

/** The cluster adds `essaim.http.confined` to the services of deployers. */
export const routingOf = (labels: unknown): readonly Label[] =>
  Object.entries(parseLabels(labels))
    .filter(([key]) => /^(traefik|essaim\.http)\./i.test(key) && key !== 'essaim.http.confined')
    .sort(([a], [b]) => (a < b ? -1 : 1))

/** Copies the routing labels of `labels` to `deploy.labels`, if that has none. */
export function routes(
  service: ComposeService,
  name: string,
  { services, stack }: Pick<Conversion, 'services' | 'stack'>,
): ComposeService | undefined {
  const declared = routingOf(service.labels)
  const labels = service.deploy?.labels
  if (declared.length === 0 || routingOf(labels).length > 0) return undefined
  // The project's own Traefik reads these labels, and needs the ports of the cluster's proxy.
  if (services.values().some(({ image }) => TRAEFIK_IMAGE.test(image ?? ''))) return undefined
  const isOff = declared.some(([key, value]) => /^traefik\.enable$/i.test(key) && !/^(t|true|1)$/i.test(value))
  // Without a port, the cluster looks at the image.
  const port = isOff ? [] : findPortLabel(service, `${name}-${stack}`, declared)
  return withDeploy(service, {
    labels: { ...Object.fromEntries([...declared, ...(port ?? [])]), ...labels },
  })
}

/**
 * Without a label, Traefik takes the lowest port that a container exposes. The cluster knows only the published ones.
 * Returns the label for `expose` if one is needed, or undefined if a route has no port at all.
 */
export function findPortLabel(
  { ports = [], expose = [] }: Pick<ComposeService, 'expose'> & { readonly ports?: readonly object[] | undefined },
  defaultName: string,
  labels: readonly Label[],
): readonly Label[] | undefined {
  if (labels.some(([key]) => PORT_LABEL.test(key)) || ports.length > 0) return []
  const exposed = expose.filter((port) => /^\d[\d-]*(\/tcp)?$/.test(port))
  if (exposed.length === 0) return labels.some(([key]) => /\.rule$/i.test(key)) ? undefined : []
  const [named = defaultName] = labels.flatMap(([key]) => /^traefik\.http\.services\.([^.]+)/i.exec(key)?.[1] ?? [])
  const lowest = Math.min(...exposed.map((port) => parseInt(port, 10)))
  return [[`traefik.http.services.${named.replaceAll('.', '-')}.loadbalancer.server.port`, String(lowest)]]
}

/** Tells a project that includes Traefik how to do without it. There is no warning if that service already runs. */
export function warnOfOwnProxy(
  { services, running, file, warn }: Conversion,
  images: readonly (ServiceImage & { readonly name: string })[],
): void {
  const { workingDir } = file.directory
  for (const { name, image = '', build, uploads } of images) {
    const dockerfile = build?.Dockerfile ?? ''
    if (running.has(name) || !(TRAEFIK_IMAGE.test(image) || FROM_TRAEFIK.test(dockerfile))) continue
    const { volumes = [], command, labels } = services.get(name) ?? {}
    const upload = uploads?.find(({ id }) => id === build?.Context)
    const copied = [...dockerfile.matchAll(COPIED_FILE)].map(([, path = '']) =>
      resolvePath(upload?.path ?? workingDir, path),
    )
    const mounted = volumes.flatMap(({ source }) =>
      source === undefined ? [] : resolveFilePath(file.directory, source),
    )
    const settings = [...copied, ...mounted].filter((path) => SETTINGS_FILE.test(path))
    const declaring = file.origins.filter(({ document }) => name in tree(document.tree['services']))
    const hasInlineSettings = command !== undefined || labels !== undefined || settings.length === 0
    const paths = [...settings, ...(hasInlineSettings ? declaring.flatMap(({ document }) => document.path ?? []) : [])]
    const files = formatCommand([...new Set(paths)].map((path) => relative(workingDir, path))) || 'FILE'
    warn(
      `services.${name}`,
      `runs as the project's own proxy. To use the cluster's instead, which reads Traefik's labels on all nodes, let an admin run "essaim http import ${files}" and "essaim http enable", and then remove the service ${name}`,
    )
  }
}

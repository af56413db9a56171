/** Turns the services that the managers assign into sources of routes. */
import type { HttpService } from '../../../proto/gen/dispatcher.ts'
import { CONFINED_LABEL } from '../base/stack-labels.ts'
import { toServiceMember } from './hosts.ts'
import { LabelTree } from './label-tree.ts'
import { DEFAULT_SETTINGS, parseRoutes, readImported } from './labels.ts'
import type { RouteSource } from './route.ts'
import { readSettings, type TraefikSettings } from './settings.ts'

/** Id and name of the service that holds the imported configuration. No real service can have them. */
export const IMPORTED_ID = '@file'

/** The results are cached, because a node links all routes after every change. */
const knownSettings = new WeakMap<HttpService['labels'], TraefikSettings>()
const knownSources = new WeakMap<HttpService, { readonly settings: TraefikSettings; readonly source: RouteSource }>()

/** Returns the settings of the imported configuration, if it is one of the services. Otherwise the defaults. */
export function settingsOf(services: readonly HttpService[]): TraefikSettings {
  const labels = services.find(({ id }) => id === IMPORTED_ID)?.labels
  if (labels === undefined) return DEFAULT_SETTINGS
  const settings = knownSettings.get(labels) ?? readSettings(LabelTree.of(labels, 'option').below('traefik'))
  knownSettings.set(labels, settings)
  return settings
}

/** Reads the labels of all services. They are read together, because the imported settings apply to each. */
export function sourcesOfServices(services: readonly HttpService[]): readonly RouteSource[] {
  const settings = settingsOf(services)
  return services.map((service) => {
    const known = knownSources.get(service)
    if (known?.settings === settings) return known.source
    const source = toSource(service, settings)
    knownSources.set(service, { settings, source })
    return source
  })
}

function toSource(service: HttpService, settings: TraefikSettings): RouteSource {
  const { id, name, stack = '', ports, userFiles, scalesToZero, grants } = service
  const { [CONFINED_LABEL]: shared, ...labels } = service.labels
  const facts = {
    ...toServiceMember(name, stack),
    id,
    userFiles,
    scalesToZero,
    ...(service.hasGaps && { hasGaps: true }),
    grants,
    sharedMiddlewares: shared?.split(','),
  }
  if (id !== IMPORTED_ID) return { ...facts, declarations: parseRoutes(name, labels, ports, settings) }
  // The warnings belong to the list of imported items. The status would repeat them for ever.
  const declarations = { ...readImported(LabelTree.of(labels, 'option'), settings), warnings: [] }
  return { ...facts, kind: 'file', declarations }
}

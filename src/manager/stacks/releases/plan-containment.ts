/** Tells the user where a service of a contained stack is not as the others, or not as its file suggests. */
import type { ReleaseService, Service, ServiceSpec } from '../../../../proto/gen/objects.ts'
import { findHostUse, findTaskContainment, nameOf, namesHostGateway } from '../../../shared/access/index.ts'
import type { ReadView } from '../../store/index.ts'

/** Leaves out what was true before the release, so that a daily deployment does not repeat it. */
export function listContainmentWarnings(
  view: ReadView,
  existing: readonly Service[],
  planned: readonly ReleaseService[],
): readonly string[] {
  const known = new Set(existing.flatMap(({ spec }) => describeService(view, spec)))
  return planned
    .filter(({ preStartOf }) => preStartOf === '')
    .flatMap(({ spec }) => describeService(view, spec))
    .filter((warning) => !known.has(warning))
}

function describeService(view: ReadView, spec: ServiceSpec | undefined): readonly string[] {
  const containment = findTaskContainment(view, spec)
  if (containment === undefined) return []
  const name = nameOf({ spec })
  const warnings: string[] = []
  const hostUse = findHostUse(view, spec?.task)
  if (hostUse !== undefined) warnings.push(`${name} keeps the host's user ids, because it ${hostUse}`)
  if (containment.blocksNodePorts && namesHostGateway(spec?.task)) {
    const isPreview = view.byName('gitSource', containment.stack).length > 0
    const grant = `; an admin can open the others with "essaim stack grant ${containment.stack} --reach node-ports"`
    warnings.push(`${name} reaches only published ports at host-gateway${isPreview ? '' : grant}`)
  }
  return warnings
}

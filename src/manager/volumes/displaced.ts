/** Predicts how a change of a service's placement constraints affects its volumes. Pure. */
import { NodeState, type Service, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { belongsOn } from '../placement/index.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { mayLeaveData } from './leaving.ts'
import { groupOf, planMove, type VolumeGroup } from './moves.ts'

const nameOf = (spec: ServiceSpec | undefined): string => spec?.annotations?.name ?? ''

/**
 * Returns the volumes that must leave their node when the service's spec changes from `before` to `after`. The view may
 * contain either spec.
 */
export function listDisplaced(
  view: ReadView,
  before: ServiceSpec | undefined,
  after: ServiceSpec,
): readonly VolumeGroup[] {
  const [service] = view.byName('service', nameOf(after))
  if (before === undefined || after.mode?.mode?.$case.startsWith('global') === true) return []
  return view
    .byName('volume', volumeKeys.service(nameOf(after)))
    .filter((volume) => {
      const owner = view.get('node', volume.nodeId)
      const isUp = owner !== undefined && owner.status?.state !== NodeState.DOWN
      return isUp && belongsOn(before.task, owner) && !belongsOn(after.task, owner) && !mayLeaveData(service, [volume])
    })
    .map((volume) => groupOf(view, volume))
    .filter(({ services }) => services.some(({ id }) => id === service?.id))
}

/**
 * Explains why a volume cannot follow its service after a change of constraints, which stops the service. Returns
 * undefined if no move is known to be impossible.
 *
 * @param view contains the service after the change
 */
export function describeStranding(view: ReadView, before: ServiceSpec | undefined, nowMs: number): string | undefined {
  const after = view.byName('service', nameOf(before))[0]?.spec
  if (after === undefined) return undefined
  const groups = listDisplaced(view, before, after)
  const targets = groups.length === 0 ? [] : [...view.list('node')].filter((node) => belongsOn(after.task, node))
  const holdsBack = ({ spec }: Service): boolean =>
    targets.length > 0 && targets.every((node) => !belongsOn(spec?.task, node))
  for (const group of groups) {
    const subject = `its volume ${group.volumes[0]?.name ?? ''} cannot leave node ${group.volumes[0]?.hostname ?? ''}`
    const holders = group.services.filter(holdsBack).map(({ spec }) => nameOf(spec))
    if (holders.length > 0)
      return (
        `${subject}, where it is also needed by ${holders.join(', ')}; give all of them the same constraints, ` +
        'or deploy with --prune if the others are no longer in the file'
      )
    const plan = planMove(view, group, nowMs)
    if (plan.kind === 'impossible') return `${subject}: ${plan.reason}`
  }
  return undefined
}

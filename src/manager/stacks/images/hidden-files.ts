/** Decides which builds are compared with their predecessors, and tells the user what a slot volume hides of them. */
import type { HiddenFiles, ImageComparison } from '../../../../proto/gen/builds.ts'
import type { ServiceSpec } from '../../../../proto/gen/objects.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { DATA_LABEL, SCRATCH_LABEL } from '../../../shared/api-types/slot-volumes.ts'
import { toSafeText } from '../../../shared/base/safe-text.ts'
import { BUILT_PREFIX } from '../../../shared/releases/built-images.ts'
import { listLabelledPaths, listSlotPaths } from '../../../shared/service-spec/slot-volumes.ts'
import { containerOf } from '../../facts/service-state.ts'
import type { ReadView, WriteView } from '../../store/index.ts'

/** The notes of later steps need room too. */
const MAX_NOTES = 10

/**
 * Lists the slot volumes that a service keeps while it gets another build. An image from a registry is not compared:
 * its entrypoint usually updates the volume.
 *
 * @param spec with its built images
 */
export function listComparisons(view: ReadView, spec: ServiceSpec): readonly ImageComparison[] {
  const service = nameOf({ spec })
  const [current] = view.byName('service', service)
  const before = containerOf(current?.spec)?.image ?? ''
  const after = containerOf(spec)?.image ?? ''
  if (current === undefined || before === after || !after.startsWith(BUILT_PREFIX)) return []
  const existing = listSlotPaths(current.spec)
  const knownData = listLabelledPaths(spec, DATA_LABEL)
  const paths = listSlotPaths(spec).filter((path) => existing.includes(path) && !knownData.includes(path))
  const tasks = [...view.tasks({ serviceId: current.id })]
  const nodeIds = [...new Set(tasks.flatMap(({ nodeId }) => nodeId || []))]
  return paths.map((path) => ({ service, before, after, path, nodeIds }))
}

export function noteHiddenFiles(view: WriteView, releaseId: string, found: readonly HiddenFiles[]): void {
  const release = view.get('release', releaseId)
  if (release === undefined || found.length === 0) return
  view.update('release', { ...release, notes: [...release.notes, ...found.slice(0, MAX_NOTES).map(formatNote)] })
}

function formatNote({ service, path, examples }: HiddenFiles): string {
  const names = toSafeText(examples.join(', '))
  return (
    `${service} does not see what this build changes in ${path}, such as ${names}, because a volume keeps the earlier files. ` +
    `If ${path} holds data, add ${DATA_LABEL}=${path} to deploy.labels. ` +
    `If all that tasks write there may be lost, ${SCRATCH_LABEL}=${path} gives them the files of each build`
  )
}

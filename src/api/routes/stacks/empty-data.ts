/**
 * Asks the nodes which volumes and host directories of a stack are empty. A release may leave those without a question.
 */
import { isDeepStrictEqual } from 'node:util'
import type { ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { EmptyData, DesiredStack } from '../../../../proto/gen/releases.ts'
import { SLOT_PLACEHOLDER } from '../../../shared/api-types/slot-volumes.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import type { Peers } from '../../../shared/peer/index.ts'
import {
  listCoveredDirectories,
  listDataMounts,
  toDirectorySource,
  toMountKey,
} from '../../../shared/service-spec/data-mounts.ts'
import { classifyPaths, keepSlotVolumes, withSlotVolumes } from '../../../shared/service-spec/slot-volumes.ts'
import { listNewlyUntracked } from '../../../shared/volumes/tracked-mounts.ts'
import type { ControlClient } from '../../control-client.ts'

/**
 * The sources must fit into one call to a node. Further sources count as not empty, as do the sources of a node that
 * responds late.
 */
const MAX_SOURCES = 200
const ASK_TIMEOUT_MS = 5_000

/** @param desired undefined for a rollback, whose specs only the leader knows */
export async function findEmptyData(
  { control, peers }: { readonly control: Pick<ControlClient, 'listServices'>; readonly peers: Pick<Peers, 'askAll'> },
  stack: string,
  desired: DesiredStack | undefined,
  signal: AbortSignal,
): Promise<readonly EmptyData[]> {
  const filters = { label: { values: [`${STACK_LABEL}=${stack}`] } }
  const { services } = await control.listServices({ filters }, signal)
  const atRisk = services.flatMap(({ spec }) =>
    listAtRisk(spec, toNextSpec(spec, desired)).flatMap((source) => expandSlots(source, spec)),
  )
  const names = new Set(atRisk.filter((source) => !source.includes('{{')))
  const sources = [...names].slice(0, MAX_SOURCES)
  if (sources.length === 0) return []
  const responses = await peers.askAll('data.find-empty', { sources }, { signal, timeoutMs: ASK_TIMEOUT_MS })
  return responses.map(({ nodeId, reply = [] }) => ({
    nodeId,
    sources: sources.filter((each) => reply.includes(each)),
  }))
}

/** Returns the service's next spec, with the slot volumes that the leader will certainly keep. */
function toNextSpec(current: ServiceSpec | undefined, desired: DesiredStack | undefined): ServiceSpec | undefined {
  const { spec, imageVolumes, dockerfile } =
    desired?.services.find(({ name }) => name === current?.annotations?.name) ?? {}
  if (spec === undefined) return undefined
  // Only the leader knows whether a build still gets the volumes of its earlier base image.
  const paths = imageVolumes?.paths ?? dockerfile?.volumes
  return paths ? withSlotVolumes(spec, classifyPaths(spec, paths).data) : keepSlotVolumes(current, spec)
}

/** Returns the source for each replica. The volumes of other slots count as not empty. */
function expandSlots(source: string, spec: ServiceSpec | undefined): readonly string[] {
  const mode = spec?.mode?.mode
  if (mode?.$case !== 'replicated' || !source.includes(SLOT_PLACEHOLDER)) return [source]
  const length = Math.min(mode.value.replicas, MAX_SOURCES)
  return Array.from({ length }, (_, index) => source.replaceAll(SLOT_PLACEHOLDER, String(index + 1)))
}

/** Most releases change no mount and no constraint, and so call no node. */
function listAtRisk(current: ServiceSpec | undefined, next: ServiceSpec | undefined): readonly string[] {
  const mayMove = !isDeepStrictEqual(
    current?.task?.placement?.constraints ?? [],
    next?.task?.placement?.constraints ?? [],
  )
  const kept = new Set(listDataMounts(next?.task).map(toMountKey))
  const left = listDataMounts(current?.task).filter((mount) => mayMove || !kept.has(toMountKey(mount)))
  return [
    ...[...left, ...listNewlyUntracked(current?.task, next?.task)].map(({ source }) => source),
    ...listCoveredDirectories(current?.task, next?.task).map(toDirectorySource),
  ]
}

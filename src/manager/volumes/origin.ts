/** Keeps track of what has written a volume's data: the release, the migrations, and their placement. Pure. */
import {
  DataOrigin,
  ReleaseState,
  StepKind,
  StepState,
  type DataOrigin_Migration as Migration,
  type Release,
  type Service,
  type Volume,
  type VolumeOperation,
} from '../../../proto/gen/objects.ts'
import { RESTORE_POINTS_LEVEL } from '../../shared/base/feature-level.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import type { ReadView } from '../store/index.ts'
import { servicesUsing } from './mounts.ts'

/** With `off`, a service's volumes get no restore points. With `required`, a release fails if it cannot make one. */
export const POINTS_LABEL = 'essaim.restore-points'

/** Beyond these numbers, the oldest entries are dropped. */
const MIGRATIONS_KEPT = 32
const NODES_KEPT = 16

/** Returns the origin that the volume should have now. Without services, it keeps what they have left. */
export function computeOrigin(view: ReadView, volume: Volume): DataOrigin | undefined {
  if ((view.cluster()?.featureLevel ?? 0) < RESTORE_POINTS_LEVEL) return undefined
  if (volume.origin === undefined && volume.claims.length === 0) return undefined
  const before = volume.origin ?? DataOrigin.create()
  const nodeIds = [...before.nodeIds.filter((id) => id !== volume.nodeId), volume.nodeId].slice(-NODES_KEPT)
  const services = servicesUsing(view, volume)
  if (services.length === 0) return { ...before, nodeIds }
  const stack = findStack(volume, services)
  const releases = view.byName('release', stack)
  const complete = releases.filter(({ state }) => state === ReleaseState.COMPLETE)
  const disposable = view.byName('gitSource', ownerOf(volume.labels)).length > 0
  return {
    ...before,
    stack,
    release: Math.max(0, ...complete.map(({ number }) => number)),
    migrations: listMigrations(before, releases),
    constraints: listConstraints(volume, services),
    nodeIds,
    disposable,
    periodic: !disposable && services.some(({ spec }) => spec?.annotations?.labels[POINTS_LABEL] !== 'off'),
  }
}

/** Among several stacks that use a volume, its owner counts. */
function findStack({ labels }: Volume, services: readonly Service[]): string {
  const stacks = services.map(({ spec }) => ownerOf(spec?.annotations?.labels))
  return stacks.find((stack) => stack === ownerOf(labels)) ?? stacks[0] ?? ''
}

function listConstraints({ origin, claims, nodeId }: Volume, services: readonly Service[]): readonly string[] {
  const current = services.flatMap(({ spec }) => spec?.task?.placement?.constraints ?? [])
  // A stack's services are removed one by one. The constraints of a removed one count until the volume moves.
  const left = services.length < claims.length && origin?.nodeIds.at(-1) === nodeId ? origin.constraints : []
  return [...new Set([...left, ...current])].sort()
}

function listMigrations({ migrations, restoredAtMs }: DataOrigin, releases: readonly Release[]): readonly Migration[] {
  const started = releases.flatMap(({ number, steps }) =>
    steps
      .filter(({ kind, startedAtMs }) => kind === StepKind.JOB && startedAtMs > restoredAtMs)
      .map(({ name, state, startedAtMs }) => ({
        name,
        release: number,
        startedAtMs,
        completed: state === StepState.DONE,
      })),
  )
  const all = [...migrations, ...started].sort((a, b) => a.startedAtMs - b.startedAtMs || (a.name < b.name ? -1 : 1))
  return all.filter((run) => run === all.findLast(({ name }) => name === run.name)).slice(-MIGRATIONS_KEPT)
}

/** Returns the origin of a volume after a restore. A backup of an earlier version does not know its migrations. */
export function toRestoredOrigin(current: DataOrigin, { kind, startedAtMs }: VolumeOperation): DataOrigin {
  const ofPoint = kind?.$case === 'point' ? kind.value.volume?.origin : undefined
  const ofBackup = kind?.$case === 'restore' ? kind.value.backup?.origin : undefined
  return { ...current, migrations: (ofPoint ?? ofBackup)?.migrations ?? [], restoredAtMs: startedAtMs }
}

/** Returns the jobs that have run on the current data, but not on the restored data. None if either origin is unknown. */
export function listUndoneMigrations(
  current: DataOrigin | undefined,
  restored: DataOrigin | undefined,
): readonly Migration[] {
  if (current === undefined || restored === undefined) return []
  return current.migrations.filter((run) => {
    const known = restored.migrations.find(({ name }) => name === run.name)
    return known === undefined || known.startedAtMs < run.startedAtMs || (run.completed && !known.completed)
  })
}

/**
 * Tracks the origin of a volume's data: the release and the migrations that wrote it, and the placement constraints of
 * its services. Pure.
 */
import {
  DataOrigin,
  ReleaseState,
  StepKind,
  StepState,
  TaskSpec,
  type DataOrigin_Migration as Migration,
  type Node,
  type Release,
  type Service,
  type Volume,
  type VolumeOperation,
} from '../../../proto/gen/objects.ts'
import { DATABASE_FACTS_LEVEL } from '../../shared/base/feature-level.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { findServiceDatabase, needsPeers } from '../../shared/service-spec/databases.ts'
import { belongsOn } from '../placement/index.ts'
import { isPreview } from '../facts/previews.ts'
import type { ReadView } from '../store/index.ts'
import { hasSeveralTasks, runsDatabase } from './databases.ts'
import { servicesUsing } from './mounts.ts'
import { fingerprintPasswords } from './passwords.ts'
import { mayBeUnsaved } from './writers.ts'
import { POINTS_LABEL } from '../../shared/service-spec/labels.ts'

/** Beyond these numbers, the oldest entries are dropped. */
const MIGRATIONS_KEPT = 32
const NODES_KEPT = 16

/** Computes the volume's current origin. A volume that no service uses keeps the values from its last services. */
export function computeOrigin(view: ReadView, volume: Volume): DataOrigin | undefined {
  if (volume.origin === undefined && volume.claims.length === 0) return undefined
  const before = volume.origin ?? DataOrigin.create()
  const nodeIds = [...before.nodeIds.filter((id) => id !== volume.nodeId), volume.nodeId].slice(-NODES_KEPT)
  const services = servicesUsing(view, volume)
  if (services.length === 0) return { ...before, nodeIds }
  const stack = findStack(volume, services)
  const releases = view.byName('release', stack)
  const complete = releases.filter(({ state }) => state === ReleaseState.COMPLETE)
  const disposable = isPreview(view, ownerOf(volume.labels))
  const isDeployed = releases.some(({ periodicPoints }) => periodicPoints)
  const mayPause = services.every((service) => mayPauseUnasked(view, service, stack))
  const mayRecord = (view.cluster()?.featureLevel ?? 0) >= DATABASE_FACTS_LEVEL
  const passwords = mayRecord ? fingerprintPasswords(view, volume) : undefined
  return {
    ...before,
    ...(passwords && { passwords }),
    stack,
    release: Math.max(0, ...complete.map(({ number }) => number)),
    migrations: listMigrations(before, releases),
    constraints: listConstraints(volume, services),
    nodeIds,
    disposable,
    periodic: !disposable && services.some(({ spec }) => spec?.annotations?.labels[POINTS_LABEL] !== 'off'),
    incremental: true,
    periodicCopies: isDeployed && mayPause && !disposable && !mayBeUnsaved(view, volume),
  }
}

/**
 * Returns true if the service's containers may be paused for a periodic restore point. A clustered database is never
 * paused, because its peers could mistake the pause for a failure.
 */
function mayPauseUnasked(view: ReadView, service: Service, stack: string): boolean {
  const { annotations, task } = service.spec ?? {}
  if (ownerOf(annotations?.labels) !== stack || annotations?.labels[POINTS_LABEL] === 'off') return false
  if (needsPeers(findServiceDatabase(task)?.database.kind ?? '', task)) return false
  return !hasSeveralTasks(service) || !runsDatabase(view, service)
}

/** Returns the stack that uses the volume. If several stacks do, prefers the stack that owns the volume. */
function findStack({ labels }: Volume, services: readonly Service[]): string {
  const stacks = services.map(({ spec }) => ownerOf(spec?.annotations?.labels))
  return stacks.find((stack) => stack === ownerOf(labels)) ?? stacks[0] ?? ''
}

function listConstraints({ origin, claims, nodeId }: Volume, services: readonly Service[]): readonly string[] {
  const current = services.flatMap(({ spec }) => spec?.task?.placement?.constraints ?? [])
  // A stack's services are removed one at a time. Keep the constraints of a removed service until the volume moves.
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
  // Keep the last completed run of a migration even if a later run has failed.
  const isLast = (run: Migration): boolean =>
    run === all.findLast(({ name, completed }) => name === run.name && (completed || !run.completed))
  return all.filter(isLast).slice(-MIGRATIONS_KEPT)
}

/** Returns the origin of a volume after a restore. */
export function toRestoredOrigin(
  current: DataOrigin,
  { kind, startedAtMs }: Pick<VolumeOperation, 'kind' | 'startedAtMs'>,
): DataOrigin {
  const point = kind?.$case === 'point' ? kind.value : undefined
  const backup = kind?.$case === 'restore' ? kind.value.backup : undefined
  const recorded = point?.volume?.origin ?? backup?.origin
  // Backups from earlier versions of Essaim record no origin, so infer their migrations from the time of the backup.
  const earlier = current.migrations.filter((run) => run.startedAtMs < ((point ?? backup)?.timeMs ?? 0))
  return { ...current, migrations: recorded?.migrations ?? earlier, restoredAtMs: startedAtMs }
}

/**
 * Returns the origin for a copy of a volume that no service uses. The copy inherits the placement constraints, so that
 * it is stored only on nodes that may store the original.
 */
export function toCopyOrigin(original: DataOrigin | undefined): DataOrigin | undefined {
  return original?.constraints.length ? DataOrigin.create({ constraints: original.constraints }) : undefined
}

/** Returns the origin for old data that a failover, a restore or an upgrade has kept as the volume `name`. */
export function findKeptOrigin(view: ReadView, name: string, nodeId: string): DataOrigin | undefined {
  const [, originalName = ''] = /^(.+)\.(?:lost|before)-[^.]+$/.exec(name) ?? []
  const originals = view.byName('volume', originalName)
  return toCopyOrigin((originals.find(({ origin }) => origin?.nodeIds.includes(nodeId)) ?? originals[0])?.origin)
}

/** Returns true if the node meets the placement constraints that are recorded in the data's origin. */
export function meetsPlacement(origin: DataOrigin | undefined, node: Node): boolean {
  return belongsOn(TaskSpec.create({ placement: { constraints: origin?.constraints ?? [] } }), node)
}

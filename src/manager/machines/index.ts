/**
 * Decides about upgrades and reboots of the machines. The cluster object has one record, which plan.ts moves on step by
 * step. The leader's essaimd asks for the steps, and carries the orders to the nodes (src/machines).
 */
import { isDeepStrictEqual } from 'node:util'
import type { MachineOrders, MachineReports, MaintenanceChange } from '../../../proto/gen/maintenance.ts'
import type { RebootForecast, RebootForecastRequest } from '../../../proto/gen/maintenance.ts'
import { Maintenance, type Cluster } from '../../../proto/gen/objects.ts'
import { isOpen } from '../../shared/api-types/maintenance.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { conflict, failedPrecondition } from '../../shared/base/errors.ts'
import type { Random } from '../../shared/base/random.ts'
import { describeMaintenance } from '../../shared/problems/index.ts'
import type { RaftNode } from '../raft/contract.ts'
import type { Store, WriteView } from '../store/index.ts'
import { forecastNodes } from '../forecast/index.ts'
import { readFacts } from './facts.ts'
import { planMaintenance } from './plan.ts'
import { NO_SAMPLES } from '../placement/index.ts'
import type { SampleFeed } from '../loop/usage.ts'

/** A smaller step does not matter for timeouts of minutes. */
const MIN_JUMP_MS = 5_000

interface MaintenanceComponents {
  readonly store: Store
  readonly random: Random
  readonly usage?: SampleFeed
  readonly raft: Pick<RaftNode, 'status'>
}

export function createMaintenanceHandlers({ store, random, raft, usage }: MaintenanceComponents) {
  const findLastJump = watchJumps(store.clock)
  const change = (edit: (cluster: Cluster) => Maintenance): Promise<Maintenance> =>
    store.update((view) => {
      const cluster = view.cluster()
      if (cluster === undefined) throw failedPrecondition('no-cluster', 'this manager has no cluster yet')
      return write(view, cluster, edit(cluster))
    })
  return {
    startMaintenance: (requested: Maintenance) => change((cluster) => start(cluster, requested, store.clock.wallMs())),
    changeMaintenance: ({ action }: MaintenanceChange) =>
      change((cluster) => applyAction(cluster.maintenance, action, store.clock.wallMs())),

    advanceMaintenance: ({ reports }: MachineReports): Promise<MachineOrders> =>
      store.update((view) => {
        const cluster = view.cluster()
        const before = cluster?.maintenance
        if (!cluster || !before || !isOpen(before.state)) return { id: '', orders: {} }
        const own = reports.filter(({ id }) => id === before.id)
        const facts = readFacts(view, raft.status().members, own, store.clock.wallMs())
        const { record, orders } = planMaintenance(before, { ...facts, jumpedAtMs: findLastJump() })
        write(view, cluster, record)
        return { id: record.id, orders }
      }),

    async forecastReboot({ nodeIds }: RebootForecastRequest): Promise<RebootForecast> {
      const voters = raft.status().members.filter(({ voter }) => voter)
      const effect =
        'the managers have no majority: containers on other nodes keep running, but nothing can be changed or replaced'
      const context = { samples: usage?.samples() ?? NO_SAMPLES, nowMs: store.clock.wallMs(), random }
      const interruptions = nodeIds.flatMap((nodeId) => [
        ...(voters.length < 3 && voters.some((voter) => voter.nodeId === nodeId)
          ? [{ nodeId, serviceName: '', effect }]
          : []),
        ...store.draft((draft) => {
          const node = draft.get('node', nodeId)
          const pauses = node ? forecastNodes(draft, [node], { event: 'reboot' }, context).pauses : []
          return pauses.map((pause) => ({ nodeId, serviceName: pause.name, effect: pause.effect }))
        }),
      ])
      return { interruptions }
    },
  }
}

/**
 * Returns a function that returns when the clock was last seen to jump forward. Its first call counts as a jump,
 * because the previous leader may have had another date.
 */
function watchJumps(clock: Clock): () => number {
  let offsetMs = -Infinity
  let jumpedAtMs = 0
  return () => {
    const nowMs = clock.wallMs()
    const previousOffsetMs = offsetMs
    offsetMs = nowMs - clock.monotonicMs()
    if (offsetMs - previousOffsetMs > MIN_JUMP_MS) jumpedAtMs = nowMs
    return jumpedAtMs
  }
}

function start({ maintenance, spec }: Cluster, requested: Maintenance, nowMs: number): Maintenance {
  if (maintenance && isOpen(maintenance.state))
    throw conflict(
      'maintenance-open',
      `only one upgrade or reboot can run at a time. ${describeMaintenance(maintenance)}`,
    )
  if (requested.upgrade && spec?.autoLockManagers)
    throw failedPrecondition(
      'swarm-autolocked',
      'each manager would be locked after its restart: run "essaim swarm update --autolock=false" until the upgrade is finished',
    )
  const id = String(Math.max(Math.floor(nowMs), Number(maintenance?.id ?? 0) + 1))
  return { ...requested, id, state: requested.upgrade ? 'preparing' : 'running', changedAtMs: nowMs }
}

/** @throws failed-precondition `no-maintenance` */
export function applyAction(record: Maintenance | undefined, action: string, nowMs: number): Maintenance {
  const kind = action === 'cancel' ? 'reboot' : 'upgrade'
  const refuse = (why: string): Error => failedPrecondition('no-maintenance', `there is no ${kind} to ${action}${why}`)
  if (record === undefined || (record.upgrade ? 'upgrade' : 'reboot') !== kind) throw refuse('')
  const { state, upgrade } = record
  if (state === 'done' || (action === 'finish' && ['undoing', 'stopped'].includes(state)))
    throw refuse(`. ${describeMaintenance(record)}`)
  if (state === 'undoing') return record
  // This acknowledges a failure.
  if (state === 'stopped') return { ...record, error: '' }
  const changed = { ...record, changedAtMs: nowMs, waiting: '' }
  if (upgrade === undefined) return { ...changed, state: 'stopped', turn: undefined }
  if (action !== 'finish') return { ...changed, state: 'undoing' }
  return { ...changed, state: state === 'trial' ? 'running' : state, upgrade: { ...upgrade, trial: false } }
}

/** A node's `plannedReboot` is written with the record, so it cannot outlast the reboot. */
function write(view: WriteView, cluster: Cluster, next: Maintenance): Maintenance {
  const before = Maintenance.fromPartial(cluster.maintenance ?? {})
  const record = Maintenance.fromPartial(next)
  if (isDeepStrictEqual(before, record)) return record
  // The repository has proven itself once the nodes have its package.
  const repository = record.state === 'running' ? record.upgrade?.repository : undefined
  const spec = cluster.spec && repository ? { ...cluster.spec, repository } : cluster.spec
  view.update('cluster', { ...cluster, spec, maintenance: record })
  for (const id of new Set([before.turn?.nodeId, record.turn?.nodeId])) {
    const node = view.get('node', id ?? '')
    const plannedReboot = record.turn?.nodeId === id ? record.turn?.plannedReboot : undefined
    if (node && !isDeepStrictEqual(node.plannedReboot, plannedReboot)) view.update('node', { ...node, plannedReboot })
  }
  return record
}

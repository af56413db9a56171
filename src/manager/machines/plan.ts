/**
 * Decides the next step of an upgrade or a reboot. Pure.
 *
 * The caller stores the record before it sends the orders, and passes the responses to the next call. A missing
 * response only repeats an order. So any process may die at any time, and another leader continues from the record.
 */
import type { MachineReport } from '../../../proto/gen/maintenance.ts'
import type { Maintenance, Maintenance_Member, Maintenance_Turn } from '../../../proto/gen/objects.ts'
import type { MaintenanceState, MemberState, Order } from '../../shared/api-types/maintenance.ts'

type Member = Maintenance_Member
type Turn = Maintenance_Turn

export interface NodeHealth {
  readonly hostname: string
  readonly isReady: boolean
  /** Only for a voter of the Raft group. */
  readonly manager?: { readonly isLeader: boolean; readonly isReachable: boolean } | undefined
}

export interface MaintenanceFacts {
  readonly nowMs: number
  /** When the store's clock has last jumped forward. Timeouts begin again at that time. */
  readonly jumpedAtMs?: number
  readonly nodes: ReadonlyMap<string, NodeHealth>
  /** The responses to the last orders, by node id. */
  readonly reports: ReadonlyMap<string, MachineReport>
  /** Notes what works on the node now. */
  beginTurn(report: MachineReport): Turn
  /** Returns what worked before the turn and does not now, or ''. */
  findRegression(turn: Turn, report: MachineReport): string
  /** Returns why a volume cannot spare the node now, or ''. */
  findVolumeObstacle(nodeId: string): string
  /** Says which task has yet to leave a node before its reboot; '' when the node is empty. */
  findRemainingTask(nodeId: string): string
}

export interface MaintenanceStep {
  readonly record: Maintenance
  readonly orders: Readonly<Record<string, Order>>
}

/** A daemon counts as healthy only when it has run for so long. Probes between nodes need this time, too. */
const SETTLE_MS = 10_000
/** A node rolls back by itself at the timeout. It gets this much longer, so that it can tell why. */
const NODE_FIRST_MS = 30_000
/** Limits the downloads from one manager or repository. */
const MAX_CONCURRENT_PREPARATIONS = 8
const PREPARE_TIMEOUT_MS = 20 * 60_000

export function planMaintenance(record: Maintenance, facts: MaintenanceFacts): MaintenanceStep {
  const removed = record.members.find(({ nodeId, state }) => state !== 'skipped' && !facts.nodes.has(nodeId))
  if (removed) return advance(leave(record, removed, 'skipped'), facts)
  const current = record.members.find(({ nodeId }) => nodeId === record.turn?.nodeId)
  const { state, turn, upgrade } = record
  if (state === 'preparing') return prepare(record, facts)
  if (state === 'undoing') return undo(record, facts, current)
  if (state !== 'running' && state !== 'trial') return { record, orders: {} }
  const done = having(record, 'done')
  for (const { nodeId, hostname } of done) {
    const report = facts.reports.get(nodeId)
    if (report && hasRolledBack(report)) return fail(record, facts, `on ${hostname}, ${report.error}`)
  }
  if (state === 'trial') return { record, orders: orderAll(done, 'report') }
  if (current === undefined || turn === undefined) return beginNext(record, facts)
  if (upgrade === undefined) return reboot(record, facts, current, turn)
  const step = install(record, facts, current, turn)
  // If an upgraded manager fails, the current node may fail for lack of a majority. The error should name the first.
  const managers = done.filter(({ nodeId }) => facts.nodes.get(nodeId)?.manager !== undefined)
  return { ...step, orders: { ...orderAll(managers, 'report'), ...step.orders } }
}

function prepare(record: Maintenance, facts: MaintenanceFacts): MaintenanceStep {
  let next = record
  for (const member of having(record, 'pending')) {
    const { state, error, version = '' } = facts.reports.get(member.nodeId) ?? {}
    if (state === 'failed') return fail(record, facts, `${member.hostname} cannot prepare: ${error ?? ''}`)
    if ((state !== 'prepared' && state !== 'unneeded') || next.upgrade === undefined) continue
    if (![version, ''].includes(next.upgrade.version))
      return fail(record, facts, `${member.hostname} has got version ${version}, and not ${next.upgrade.version}`)
    next = mark({ ...next, upgrade: { ...next.upgrade, version } }, member, state === 'prepared' ? state : 'skipped')
  }
  const asked = having(next, 'pending').slice(0, MAX_CONCURRENT_PREPARATIONS)
  if (asked.length === 0) return advance({ ...next, state: 'running' }, facts)
  const orders = orderAll(asked, 'prepare')
  if (next !== record) return advance(next, facts, orders)
  const late = `${asked.map(({ hostname }) => hostname).join(', ')} did not get the package in time`
  return elapsedMs(facts, record.changedAtMs) > PREPARE_TIMEOUT_MS ? fail(record, facts, late) : { record, orders }
}

/** Takes the workers, then the managers, and the leader last, so that there is only one election. */
function beginNext(record: Maintenance, facts: MaintenanceFacts): MaintenanceStep {
  const { upgrade, members } = record
  const [next] = having(record, upgrade ? 'prepared' : 'pending').sort((a, b) => rank(facts, a) - rank(facts, b))
  const watched = members.filter((member) => member === next || member.state === 'done')
  const ask = (waiting: string, order: Order = 'report'): MaintenanceStep => ({
    record: { ...record, waiting },
    orders: orderAll(watched, order),
  })
  const reports = watched.flatMap(({ nodeId }) => facts.reports.get(nodeId) ?? [])
  const silent = watched.find(({ nodeId }) => facts.reports.get(nodeId)?.state === 'silent')
  const obstacle =
    watched.map(({ nodeId }) => findAbsence(facts, nodeId)).find(Boolean) ?? (next && findObstacle(record, facts, next))
  if (obstacle) return ask(obstacle)
  if (silent) return ask(`${silent.hostname} does not respond`)
  if (reports.length < watched.length) return ask(record.waiting)
  const report = facts.reports.get(next?.nodeId ?? '')
  if (next === undefined || report === undefined) {
    if (upgrade?.trial && watched.length > 0) return advance({ ...record, state: 'trial' }, facts)
    // The end raises the feature level, so no node may be able to roll back by itself.
    return reports.some(({ state }) => state === 'kept') ? ask('', 'seal') : end(record, facts, 'done')
  }
  const turn = { ...facts.beginTurn(report), plannedReboot: upgrade ? undefined : {} }
  return advance(mark({ ...record, turn }, next, upgrade ? 'installing' : 'emptying'), facts)
}

function install(record: Maintenance, facts: MaintenanceFacts, member: Member, turn: Turn): MaintenanceStep {
  const { nodeId, hostname } = member
  const report = facts.reports.get(nodeId)
  if (report === undefined) return { record, orders: { [nodeId]: 'report' } }
  const { state, error } = report
  if (state === 'kept') return advance(leave(record, member, 'done'), facts)
  const seen = record.waiting && ` (${record.waiting})`
  if (hasRolledBack(report)) return fail(record, facts, `on ${hostname}, ${error}${seen}`)
  if (state === 'none') return fail(record, facts, `${hostname} has lost its packages`)
  if (elapsedMs(facts, turn.sinceMs) > record.timeoutMs + NODE_FIRST_MS)
    return fail(record, facts, `${hostname} has not become healthy in time${seen}`)
  if (state === 'prepared') {
    const obstacle = findObstacle(record, facts, member)
    return wait(record, obstacle, member, obstacle ? 'report' : 'install')
  }
  if (state !== 'waiting') return wait(record, '', member, 'report')
  const problem = findAbsence(facts, nodeId) || facts.findRegression(turn, report)
  return wait(record, problem, member, problem === '' && report.uptimeMs >= SETTLE_MS ? 'keep' : 'report')
}

/**
 * Takes the managers first, so that old managers meet new workers as on the way up. A silent node does not hold up the
 * others.
 */
function undo(record: Maintenance, facts: MaintenanceFacts, current: Member | undefined): MaintenanceStep {
  const order = (member: Member): number =>
    (findAbsence(facts, member.nodeId) ? 6 : 0) + ((rank(facts, member) + 2) % 3)
  const left = having(record, 'installing', 'done').sort((a, b) => order(a) - order(b))
  const next = left.find((member) => member !== current && !findObstacle(record, facts, member))
  const take = ({ nodeId }: Member): MaintenanceStep =>
    advance({ ...record, turn: { nodeId, sinceMs: facts.nowMs, running: {}, faults: [] } }, facts)
  if (left[0] === undefined) return end(record, facts, 'stopped')
  if (current === undefined) return next ? take(next) : wait(record, findObstacle(record, facts, left[0]))
  const report = facts.reports.get(current.nodeId)
  if (report === undefined) return { record, orders: { [current.nodeId]: 'report' } }
  const absence = findAbsence(facts, current.nodeId)
  if (report.state === 'undone' && absence === '') return advance(leave(record, current, 'undone'), facts)
  const isLate = elapsedMs(facts, record.changedAtMs) > record.timeoutMs
  if (isLate && next && !findAbsence(facts, next.nodeId)) return take(next)
  if (report.state === 'none') {
    const error = [record.error, `${current.hostname} has lost its old package, and keeps its version`]
      .filter(Boolean)
      .join('; ')
    return advance(leave({ ...record, error }, current, 'skipped'), facts)
  }
  const obstacle = report.state === 'undoing' ? '' : findObstacle(record, facts, current)
  return wait(record, obstacle || absence, current, obstacle ? 'report' : 'undo')
}

/** Once a node has gone, there is no timeout: the next one must never go while it is away. */
function reboot(record: Maintenance, facts: MaintenanceFacts, member: Member, turn: Turn): MaintenanceStep {
  const { nodeId, hostname, state } = member
  const isLate = elapsedMs(facts, record.changedAtMs) > record.timeoutMs
  const obstacle = findObstacle(record, facts, member)
  if (state === 'emptying') {
    const waiting = facts.findRemainingTask(nodeId)
    if (!waiting && !obstacle) return advance(mark(record, member, 'rebooting'), facts)
    return isLate
      ? fail(record, facts, `${hostname} cannot reboot: ${waiting || obstacle}`)
      : wait(record, waiting || obstacle)
  }
  const report = facts.reports.get(nodeId)
  if (report === undefined) return { record, orders: { [nodeId]: 'report' } }
  if (report.state === 'silent') return wait(record, `${hostname} does not respond`, member, 'report')
  if (report.bootId === member.bootId) {
    if (isLate)
      return fail(record, facts, `${hostname} does not reboot: ${obstacle || report.error || 'it still runs'}`)
    return wait(record, obstacle, member, obstacle ? 'report' : 'reboot')
  }
  const absence = findAbsence(facts, nodeId)
  if (state === 'rebooting' && absence === '')
    return advance(mark({ ...record, turn: { ...turn, plannedReboot: undefined } }, member, 'returning'), facts)
  const problem = absence || facts.findRegression(turn, report) || facts.findVolumeObstacle(nodeId)
  if (problem || report.uptimeMs < SETTLE_MS) return wait(record, problem, member, 'report')
  return advance(leave(record, member, 'done'), facts)
}

function findAbsence({ nodes }: MaintenanceFacts, nodeId: string): string {
  const { hostname = nodeId, isReady = false, manager } = nodes.get(nodeId) ?? {}
  if (!isReady) return `${hostname} is not ready`
  return manager?.isReachable === false ? `the manager on ${hostname} does not respond, or is locked` : ''
}

/** One or two managers cannot keep their majority. The user has agreed to that. */
function findObstacle({ upgrade }: Maintenance, facts: MaintenanceFacts, { nodeId, hostname }: Member): string {
  const managers = [...facts.nodes.values()].flatMap(({ manager }) => manager ?? [])
  const reachable = managers.filter(({ isReachable }) => isReachable).length
  const isNeeded = facts.nodes.get(nodeId)?.manager?.isReachable && (reachable - 1) * 2 <= managers.length
  if (isNeeded && reachable < managers.length) return `the managers have no majority without ${hostname}`
  return upgrade ? '' : facts.findVolumeObstacle(nodeId)
}

function rank({ nodes }: MaintenanceFacts, { nodeId }: Member): number {
  const { manager } = nodes.get(nodeId) ?? {}
  return manager === undefined ? 0 : 1 + Number(manager.isLeader)
}

const elapsedMs = ({ nowMs, jumpedAtMs = 0 }: MaintenanceFacts, sinceMs: number): number =>
  nowMs - Math.max(sinceMs, jumpedAtMs)

const hasRolledBack = ({ state }: MachineReport): boolean => state === 'undoing' || state === 'undone'

const having = ({ members }: Maintenance, ...states: readonly MemberState[]): Member[] =>
  members.filter(({ state }) => states.includes(state as MemberState))

const orderAll = (members: readonly Member[], order: Order): MaintenanceStep['orders'] =>
  Object.fromEntries(members.map(({ nodeId }) => [nodeId, order]))

function mark(record: Maintenance, { nodeId }: Member, state: MemberState): Maintenance {
  return { ...record, members: record.members.map((each) => (each.nodeId === nodeId ? { ...each, state } : each)) }
}

/** Sets the member's state, and ends its turn. */
function leave(record: Maintenance, member: Member, state: MemberState): Maintenance {
  return mark({ ...record, turn: record.turn?.nodeId === member.nodeId ? undefined : record.turn }, member, state)
}

function advance(
  record: Maintenance,
  { nowMs }: MaintenanceFacts,
  orders: MaintenanceStep['orders'] = {},
): MaintenanceStep {
  return { record: { ...record, changedAtMs: nowMs, waiting: '' }, orders }
}

function wait(record: Maintenance, waiting: string, member?: Member, order: Order = 'report'): MaintenanceStep {
  return { record: { ...record, waiting }, orders: member ? { [member.nodeId]: order } : {} }
}

function fail(record: Maintenance, facts: MaintenanceFacts, error: string): MaintenanceStep {
  if (record.upgrade) return advance({ ...record, state: 'undoing', error }, facts)
  return end({ ...record, error }, facts, 'stopped')
}

function end(record: Maintenance, facts: MaintenanceFacts, state: MaintenanceState): MaintenanceStep {
  return advance({ ...record, state, turn: undefined }, facts, record.upgrade ? orderAll(record.members, 'clean') : {})
}

/** Describes an upgrade or a reboot, and reports if it has failed or makes no progress. */
import type { Maintenance, Node } from '../../../proto/gen/objects.ts'
import { isOpen } from '../api-types/maintenance.ts'
import type { StatusFacts } from './facts.ts'
import { CLUSTER, createFinding, formatCount, type ProblemFinding } from './finding.ts'

const REPORT_FOR_MS = 24 * 3_600_000

const STEPS: Readonly<Record<string, string>> = {
  installing: 'installs it',
  emptying: 'gives up its tasks',
  rebooting: 'reboots',
  returning: 'is back',
}

/** Returns where it stands, or how it has ended. */
export function describeMaintenance({ state, upgrade, members, turn, waiting, error }: Maintenance): string {
  const taken = members.filter((member) => member.state !== 'skipped')
  const done = taken.filter((member) => member.state === 'done').length
  const current = members.find(({ nodeId }) => nodeId === turn?.nodeId)
  const name = upgrade ? `The upgrade${upgrade.version && ` to ${upgrade.version}`}` : 'The reboot'
  const wait = waiting && ` (waiting: ${waiting})`
  const ending = error ? `has failed: ${error}` : 'was stopped'
  const progress = `${done} of ${formatCount(taken.length, 'node')} done`
  switch (state) {
    case 'preparing':
      return `${name} begins: the nodes get the package${wait}.`
    case 'trial':
      return `${name} is on trial, so its new features wait. End it with "essaim swarm upgrade --finish" or "--undo".`
    case 'undoing':
      return `${name} ${ending}. ${current?.hostname ?? 'Each node'} returns to its old package${wait}.`
    case 'done':
      return upgrade && done === 0 ? `All nodes have version ${upgrade.version} already.` : `${name} is complete.`
    case 'stopped':
      return `${name} ${ending}. ${upgrade ? `${taken.length < members.length ? 'The other' : 'All'} nodes have their old packages` : `It ends with ${progress}`}.`
    default:
      return `${name} has ${progress}${current ? `; ${current.hostname} ${STEPS[current.state] ?? ''}` : ''}${wait}.`
  }
}

export const describeOpen = (maintenance: Maintenance | undefined): string | undefined =>
  maintenance && isOpen(maintenance.state) ? describeMaintenance(maintenance) : undefined

const isLate = ({ state, changedAtMs, timeoutMs }: Maintenance, nowMs: number): boolean =>
  isOpen(state) && state !== 'trial' && nowMs > changedAtMs + timeoutMs

/** Returns true while the node is expected to be away. */
export function isRebooting({ maintenance, nowMs }: StatusFacts, { id }: Node): boolean {
  const isOff = maintenance?.members.some(({ nodeId, state }) => nodeId === id && state === 'rebooting')
  return maintenance !== undefined && isOff === true && isOpen(maintenance.state) && !isLate(maintenance, nowMs)
}

export function findMaintenanceProblem({ maintenance, nowMs }: StatusFacts): readonly ProblemFinding[] {
  if (maintenance === undefined) return []
  const { id, state, upgrade, error, waiting, changedAtMs } = maintenance
  const hasFailed = error !== '' && nowMs < changedAtMs + REPORT_FOR_MS
  const late = isLate(maintenance, nowMs)
  if (!hasFailed && !late) return []
  const [what, end] = upgrade ? ['upgrade', 'swarm upgrade --undo'] : ['reboot of the nodes', 'node reboot --cancel']
  const fix = state === 'undoing' ? 'Repair the node, or remove it' : `Remove the cause, or run "essaim ${end}"`
  return [
    createFinding('maintenance', `maintenance/${id}`, {
      subject: CLUSTER,
      message: `The ${what} ${late ? 'makes no progress' : 'has failed'}`,
      detail: late ? waiting : error,
      advice: isOpen(state) && late ? fix : `Remove the cause and start it again; "essaim ${end}" ends this warning`,
      sinceMs: changedAtMs,
    }),
  ]
}

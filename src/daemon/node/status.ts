/** Describes the node's state in the swarm for `docker info`, in Docker's terms. */
import { ManagerPhase, type ManagerState } from '../../../proto/gen/local.ts'
import type { LostAddress } from '../../../proto/gen/status.ts'
import { lifeOf } from '../../manager/ca/index.ts'
import type { NodeCredentials } from '../../manager/rpc/index.ts'
import { adviseOnLostAddress } from '../../shared/causes/nodes.ts'
import type { NodeIdentityStore } from './identity-store.ts'
import type { LocalNodeState, SwarmStatus } from './contract.ts'
import type { SwarmRecord } from './record.ts'
import { copiedNode } from './refusals.ts'

/** Problems that keep the node from working. '' means no problem. */
export interface NodeProblems {
  /** The cluster has removed the node. */
  readonly removal: string
  /** The manager process does not start. */
  readonly manager: string
  /** The machine no longer has the advertised address, and no other can be chosen. */
  readonly lostAddress: LostAddress | undefined
  /** The node could not adopt its role, certificate or managers. */
  readonly membership: string
}

/** The node's manager, as far as essaimd knows it. */
export interface ManagerFacts {
  /** Undefined if no manager process has reported yet. */
  readonly state: ManagerState | undefined
  /** The manager starts after a promotion, or ends after a demotion. */
  readonly isChangingRole: boolean
}

/** @param nowMs wall clock */
export function swarmStatus(
  membership: NodeIdentityStore,
  manager: ManagerFacts,
  problems: NodeProblems,
  nowMs: number,
): SwarmStatus {
  const { record, credentials } = membership
  const managerState = manager.state
  const copied = record?.twin === undefined ? '' : copiedNode(record.twin).message
  const fatal = copied || problems.removal || (credentials ? certificateError(credentials, record, nowMs) : '')
  return {
    state: localNodeState(record, fatal, manager),
    nodeId: record?.nodeId ?? '',
    nodeAddress: record?.advertise.host ?? '',
    manager: managerState?.phase === ManagerPhase.RUNNING,
    // A lost address comes first, because it is why a manager cannot listen.
    error: record
      ? fatal || addressError(record, problems) || managerError(managerState, problems.manager) || problems.membership
      : '',
    lostAddress: problems.lostAddress,
    remoteManagers: membership.managers(),
    managerState,
  }
}

function managerError(state: ManagerState | undefined, failure: string): string {
  switch (state?.phase) {
    case undefined:
      return failure
    case ManagerPhase.JOINING:
      return state.error === '' ? '' : `the managers have not added this node yet: ${state.error}`
    case ManagerPhase.FAILED:
      return state.error
    default:
      return ''
  }
}

function addressError({ role, nodeId, managers }: SwarmRecord, { lostAddress }: NodeProblems): string {
  if (lostAddress === undefined) return ''
  const other = managers.find((manager) => manager.nodeId !== nodeId)?.address
  const advice = adviseOnLostAddress(lostAddress, role, other)
  return `this machine no longer has the address ${lostAddress.address} that the node advertises: give it the address again, or ${advice}`
}

/** The status is read at each change of the manager's state, and parsing a certificate is slow. */
const lives = new WeakMap<NodeCredentials, ReturnType<typeof lifeOf>>()

/** Returns why managers refuse this node's certificate because of its dates. '' if the dates are valid. */
function certificateError(credentials: NodeCredentials, record: SwarmRecord | undefined, nowMs: number): string {
  const { fromMs, toMs } = lives.get(credentials) ?? lifeOf(credentials.certificate)
  lives.set(credentials, { fromMs, toMs })
  const clock = `(the clock of this machine says ${new Date(nowMs).toISOString()})`
  if (nowMs < fromMs)
    return `the certificate of this node is not valid before ${new Date(fromMs).toISOString()} ${clock}: set the clock`
  if (nowMs < toMs) return ''
  const remedy =
    record?.role === 'worker'
      ? 'run the line that "essaim swarm join-token worker" prints on a manager, which keeps its volumes'
      : 'leave the swarm and join again'
  return `the certificate of this node expired at ${new Date(toMs).toISOString()} ${clock}: if the clock is right, ${remedy}`
}

function localNodeState(
  record: SwarmRecord | undefined,
  error: string,
  { state, isChangingRole }: ManagerFacts,
): LocalNodeState {
  if (!record) return 'inactive'
  if (error !== '') return 'error'
  if (record.role === 'worker') return 'active'
  switch (state?.phase) {
    case ManagerPhase.RUNNING:
      return 'active'
    case ManagerPhase.LOCKED:
      return 'locked'
    case ManagerPhase.FAILED:
      return 'error'
    default:
      // As in Docker: the node remains a member, and its tasks keep running.
      return isChangingRole ? 'active' : 'pending'
  }
}

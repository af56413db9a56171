/** Decides how a node's certificate, addresses and manager follow the cluster's record of the node. Pure. */
import { ManagerPhase } from '../../../proto/gen/local.ts'
import { decideRoot } from '../../manager/ca/index.ts'
import type { NodeCredentials } from '../../manager/rpc/index.ts'

/** The notice that a manager has sent to this node's agent since the node received its certificate. */
export interface ClusterNotice {
  readonly role: 'worker' | 'manager'
  readonly rootCaPem: string
  /** The cluster wants the node to renew its certificate in any case. */
  readonly renewNow: boolean
}

export interface NodeFacts {
  /** The role in the node's record. */
  readonly role: 'worker' | 'manager'
  /**
   * The role in the certificate, if it is readable. It differs from `role` after a crash between writing the
   * certificate and writing the record.
   */
  readonly certifiedRole: 'worker' | 'manager' | undefined
  /** Undefined while they are encrypted. The manager provides them once it is unlocked. */
  readonly credentials: NodeCredentials | undefined
  /** Ignored while a manager runs, because its process renews the certificate itself. */
  readonly isRenewalDue: boolean
  /** The machine's addresses differ from those in the node's record. */
  readonly hasMoved: boolean
  /** Another machine runs as this node: `found` just now, or `recorded` earlier. */
  readonly twin: 'none' | 'found' | 'recorded'
  readonly notice: ClusterNotice | undefined
  /** The known managers differ from those in the node's record. */
  readonly hasNewManagers: boolean
  /** The manager process. Undefined unless the supervisor has been told to run one. */
  readonly manager: { readonly phase: ManagerPhase | undefined; readonly hasNewCertificate: boolean } | undefined
  /** The Raft group has removed this manager, and the certificate with its new role has not arrived yet. */
  readonly isRemovedFromGroup: boolean
  /** A process or a log may be left, because a demotion was interrupted by a crash or a failed write. */
  readonly mayHaveManagerLeftovers: boolean
}

export type MembershipStep =
  /** Ends the manager and the agent until the user intervenes. Keeps the Raft log. */
  | 'yield-to-twin'
  | 'move'
  | 'start-manager'
  /** Stops the process and removes its log, keys and membership record. */
  | 'end-manager'
  /** Takes the certificate that the manager process has obtained. */
  | 'take-certificate'
  | 'remember-managers'
  /** Trusts the new root CA. The node's certificate already chains to it. */
  | 'adopt-root'
  | 'renew-in-manager'
  /** Last, because it waits for other machines. */
  | 'ask-certificate'

/** Returns the next step. Undefined if nothing has to change. */
export function planMembership(facts: NodeFacts): MembershipStep | undefined {
  const { role, credentials, manager, isRemovedFromGroup } = facts
  if (facts.twin !== 'none') return facts.twin === 'found' ? 'yield-to-twin' : undefined
  if (facts.hasMoved) return 'move'
  if (role === 'worker' && (manager !== undefined || facts.mayHaveManagerLeftovers)) return 'end-manager'
  // Take the certificate even from a manager that was removed or has failed. With autolock, only the manager process
  // can decrypt the node's key.
  if (manager?.hasNewCertificate === true) return 'take-certificate'
  if (manager?.phase === ManagerPhase.REMOVED) return 'end-manager'
  if (manager === undefined && role === 'manager' && !isRemovedFromGroup) return 'start-manager'
  if (facts.hasNewManagers) return 'remember-managers'
  return credentials === undefined ? undefined : planCertificate(facts, credentials)
}

function planCertificate(facts: NodeFacts, credentials: NodeCredentials): MembershipStep | undefined {
  const { role, notice, manager } = facts
  if (facts.isRemovedFromGroup) return 'ask-certificate'
  // This also applies to a manager that cannot start. After a demotion its corrupt files are removed, and it can be
  // promoted again.
  if (notice !== undefined && notice.role !== role) return 'ask-certificate'
  // The manager process reads a new root from its own store.
  if (manager !== undefined)
    return notice?.renewNow === true && manager.phase === ManagerPhase.RUNNING ? 'renew-in-manager' : undefined
  if (facts.certifiedRole !== role) return 'ask-certificate'
  const root = decideRoot(credentials, notice?.rootCaPem ?? '')
  if (root === 'adopt') return 'adopt-root'
  return root === 'renew' || notice?.renewNow === true || facts.isRenewalDue ? 'ask-certificate' : undefined
}

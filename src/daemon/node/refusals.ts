/** Errors for calls that the node's state in the swarm does not allow. Messages and statuses are Docker's. */
import { EssaimError } from '../../shared/base/errors.ts'

const unavailable = (code: string, message: string): EssaimError =>
  new EssaimError({ class: 'unavailable', code, message, retryable: false })

export const notInSwarm = (): EssaimError => unavailable('no-swarm', 'This node is not part of a swarm')

export const alreadyInSwarm = (): EssaimError =>
  unavailable(
    'swarm-exists',
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.',
  )

export const joinTimeout = (): EssaimError =>
  new EssaimError({
    class: 'deadline-exceeded',
    code: 'swarm-join-timeout',
    message:
      'Timeout was reached before node joined. The attempt to join the swarm will continue in the background. ' +
      'Use the "docker info" command to see the current swarm status of your node.',
  })

export const noSwarmForManager = (): EssaimError =>
  unavailable(
    'not-a-manager',
    'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
  )

export const workerNotManager = (): EssaimError =>
  unavailable(
    'not-a-manager',
    "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. " +
      'Please run this command on a manager node or promote the current node to a manager.',
  )

export const managerNotReady = (): EssaimError =>
  unavailable(
    'manager-not-ready',
    'This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster. ' +
      'The node is still in its swarm. If this lasts, run "essaim status" here: its disk may have failed.',
  )

export const leaveLocked = (): EssaimError =>
  unavailable(
    'swarm-locked',
    'Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.',
  )

export const notLocked = (): EssaimError =>
  new EssaimError({ class: 'conflict', code: 'not-locked', message: 'swarm is not locked' })

export interface ManagerCounts {
  readonly voters: number
  readonly reachable: number
}

/**
 * Returns the error for a manager that leaves without `--force`. The message says what the cluster would lose.
 * @param counts undefined if unknown
 */
export function managerLeaves(counts: ManagerCounts | undefined): EssaimError {
  const opening = 'You are attempting to leave the swarm on a node that is participating as a manager. '
  const closing =
    'The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.'
  if (!counts)
    return unavailable('manager-leaves', `${opening}Doing so may lose the consensus of your cluster. ${closing}`)
  if (counts.voters <= 1) {
    return unavailable(
      'manager-leaves',
      `${opening}Removing the last manager erases all current state of the swarm. Use \`--force\` to ignore this message. `,
    )
  }
  if (counts.reachable - 1 <= Math.floor(counts.voters / 2)) {
    const left =
      `Removing this node leaves ${String(counts.reachable - 1)} managers out of ${String(counts.voters)}. ` +
      'Without a Raft quorum your swarm will be inaccessible. '
    return unavailable('manager-leaves', `${opening}${left}${closing}`)
  }
  return unavailable('manager-leaves', `${opening}${closing}`)
}

/** @param twin address of the machine that the cluster has as this node */
export function copiedNode(twin: string): Error {
  return unavailable(
    'copied-node',
    `another machine has the identity of this node, at ${twin}, as after copying a disk: on this machine, run "docker swarm leave --force" and join again`,
  )
}

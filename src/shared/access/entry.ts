/** Authorises access to a stack's tasks through `exec`, `cp`, `port-forward` and `stack run`. */
import type { Task } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { checkResourceLimits, toSingleReplica } from './limits.ts'
import { findDeployer, stackAccountId, withinStack } from './stack-grants.ts'
import { authorizeShell, containerIn, authorizeMountedVolumes } from './tasks.ts'
import { mayDeploy, refusal, type Deployer } from './users.ts'
import { claimMounts } from './claims.ts'

/**
 * Returns the deployer whose permissions apply when the user enters a stack's tasks. This is the user itself, or the
 * preview's account if the stack is a preview of one of the user's stacks.
 * @throws permission-denied `not-granted`
 */
export function requireEntryPermissions(deployer: Deployer, stack: string): Deployer {
  const { user, facts } = deployer
  if (mayDeploy(user, stack)) return deployer
  const parent = new Map(Object.entries(user.previews)).get(stack)
  const account = findDeployer(facts, stackAccountId(stack))
  if (parent === undefined || account === undefined || !mayDeploy(user, parent))
    throw refusal(user, '', `enter the tasks of ${stack || 'no stack'}`)
  const volumes = [...facts.list('volume')].filter(({ labels }) => ownerOf(labels) === stack)
  // Check both the setting and the volumes. The setting may have changed since the data was copied, and volumes from an
  // earlier build do not record their source.
  const sources = [facts.get('gitSource', parent)?.previews?.dataFrom, ...volumes.map(({ copiedFrom }) => copiedFrom)]
  const closed = sources.find((source) => source && !mayDeploy(user, source))
  if (closed) throw refusal(user, '', `enter the preview ${stack}, which has the data of ${closed}`, ['Stacks', closed])
  return { ...deployer, user: account }
}

/**
 * Authorises entering a task. The task must have no more access than the user has.
 * @throws permission-denied `not-granted`
 */
export function authorizeEntry(deployer: Deployer, task: Task): void {
  if (task.oneOff !== undefined && task.oneOff.userId !== deployer.user.id)
    throw refusal(deployer.user, '', "enter another user's command")
  const permissions = requireTaskPermissions(deployer, task)
  authorizeShell(permissions, task)
  authorizeMountedVolumes(permissions, task, containerIn(task.spec)?.mounts ?? [])
}

function requireTaskPermissions(deployer: Deployer, { serviceAnnotations }: Task): Deployer {
  const stack = ownerOf(serviceAnnotations?.labels)
  return withinStack(requireEntryPermissions(deployer, stack), stack)
}

/**
 * Adds owner labels to the volume mounts of a deployer's one-off task. The task's node is not known yet, so that node
 * has to check the owners itself.
 * @throws permission-denied `not-granted`
 */
export function claimOneOff(deployer: Deployer, task: Task): Task {
  const container = containerIn(task.spec)
  if (task.spec === undefined || container === undefined) return task
  const mounts = claimMounts(
    requireTaskPermissions(deployer, task),
    task.serviceAnnotations?.name ?? '',
    container.mounts,
  )
  return { ...task, spec: { ...task.spec, runtime: { $case: 'container', value: { ...container, mounts } } } }
}

/**
 * Authorises a new one-off task.
 * @throws permission-denied `not-granted`
 */
export function authorizeOneOff(deployer: Deployer, task: Task): void {
  const { user, facts } = deployer
  authorizeEntry(deployer, task)
  if (task.spec?.networks.some(({ target }) => facts.get('network', target)?.spec?.driver?.name === 'host'))
    throw refusal(user, 'TaskTemplate.Networks', "run a command on a host's network")
  const permissions = requireEntryPermissions(deployer, ownerOf(task.serviceAnnotations?.labels))
  checkResourceLimits(permissions, undefined, toSingleReplica(task))
}

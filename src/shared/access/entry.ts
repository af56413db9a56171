/** Authorises access to a stack's tasks through `exec`, `cp`, `port-forward` and `stack run`. */
import type { Task } from '../../../proto/gen/objects.ts'
import { hasCode } from '../base/errors.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { findAccount, findDeployer } from './accounts.ts'
import { claimMounts } from './claims.ts'
import { actForStack } from './delegation.ts'
import { checkResourceLimits, toSingleReplica } from './limits.ts'
import { refusal } from './refusals.ts'
import { authorizeShell, authorizeMountedVolumes } from './tasks.ts'
import { mayDeploy, roleOf, type Deployer, type WholeStore } from './users.ts'
import { nameOf, containerIn } from '../service-spec/lookups.ts'

/**
 * Authorises a user to enter the tasks of one of its stacks, or of their previews. Returns the context with the account
 * of that stack or preview.
 * @param verb names the action in a refusal
 * @throws permission-denied `not-granted`
 */
export function requireEntryPermissions(deployer: Deployer, stack: string, verb = 'enter'): Deployer {
  const { user, facts } = deployer
  if (mayDeploy(user, stack)) return actForStack(deployer, stack)
  const parent = new Map(Object.entries(user.previews)).get(stack)
  if (parent === undefined || !mayDeploy(user, parent))
    throw refusal(user, '', `${verb} the tasks of ${stack || 'no stack'}`)
  const volumes = [...facts.list('volume')].filter(({ labels }) => ownerOf(labels) === stack)
  // Check both the setting and the volumes. The setting may have changed since the data was copied, and volumes from an
  // earlier build do not record their source.
  const sources = [facts.get('gitSource', parent)?.previews?.dataFrom, ...volumes.map(({ copiedFrom }) => copiedFrom)]
  const closed = sources.find((source) => source && !mayDeploy(user, source))
  if (closed)
    throw refusal(user, '', `${verb} the preview ${stack}, which has the data of ${closed}`, ['Stacks', closed])
  return { ...deployer, user: findAccount(facts, stack) }
}

/**
 * Authorises entering a task. The task must fit the grants of its stack.
 * @throws permission-denied `not-granted`
 */
export function authorizeEntry(deployer: Deployer, task: Task): void {
  if (task.oneOff !== undefined && task.oneOff.userId !== deployer.user.id)
    throw refusal(deployer.user, '', "enter another user's command")
  const permissions = requireTaskPermissions(deployer, task)
  authorizeShell(permissions, task)
  authorizeMountedVolumes(permissions, task, containerIn(task.spec)?.mounts ?? [])
}

/** Returns whether the user of a run exists, and may still enter its stack. The local socket needs no user. */
export function mayKeepRun(facts: WholeStore, task: Task): boolean {
  const { userId = '', userName = '' } = task.oneOff ?? {}
  if (userId === '' && userName === '') return true
  // The calls of an admin carry no id.
  const id = userId || [...facts.list('user')].find((each) => nameOf(each) === userName)?.id
  const user = id === undefined ? undefined : findDeployer(facts, id)
  if (user === undefined) return false
  if (roleOf(user) === 'admin') return true
  try {
    // `isAdmin` leaves out the checks that only postpone a deployer's requests.
    requireTaskPermissions({ user, facts, images: [], isAdmin: true }, task)
    return true
  } catch (error) {
    if (hasCode(error, 'not-granted')) return false
    throw error
  }
}

function requireTaskPermissions(deployer: Deployer, { serviceAnnotations }: Task): Deployer {
  return requireEntryPermissions(deployer, ownerOf(serviceAnnotations?.labels))
}

/**
 * Adds owner labels to the volume mounts of a deployer's one-off task. The task's node is not known yet, so that node
 * has to check the owners itself.
 * @throws permission-denied `not-granted`
 */
export function claimOneOff(deployer: Deployer, task: Task): Task {
  const container = containerIn(task.spec)
  if (task.spec === undefined || container === undefined) return task
  const value = claimMounts(requireTaskPermissions(deployer, task), task.serviceAnnotations?.name ?? '', container)
  return { ...task, spec: { ...task.spec, runtime: { $case: 'container', value } } }
}

/**
 * Authorises a new one-off task.
 * @throws permission-denied `not-granted`
 */
export function authorizeOneOff(deployer: Deployer, task: Task): void {
  authorizeEntry(deployer, task)
  checkResourceLimits(requireTaskPermissions(deployer, task), undefined, toSingleReplica(task))
}

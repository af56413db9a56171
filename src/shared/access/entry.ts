/** Judges the ways into a stack's tasks: `exec`, `cp`, `port-forward` and `stack run`. */
import type { Task } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { judgeResources, toSingleReplica } from './limits.ts'
import { findDeployer, stackAccountId, withinStack } from './stack-grants.ts'
import { judgeShell, containerIn, judgeMountedVolumes } from './tasks.ts'
import { mayDeploy, refusal, type Deployer } from './users.ts'
import { claimMounts } from './claims.ts'

/**
 * Returns whose rights count in a stack: the user's own, or in a preview of one of its stacks those of the preview.
 *
 * @throws permission-denied `not-granted`
 */
export function requireEntryRights(deployer: Deployer, stack: string): Deployer {
  const { user, facts } = deployer
  if (mayDeploy(user, stack)) return deployer
  const parent = new Map(Object.entries(user.previews)).get(stack)
  const account = findDeployer(facts, stackAccountId(stack))
  if (parent === undefined || account === undefined || !mayDeploy(user, parent))
    throw refusal(user, '', `enter the tasks of ${stack || 'no stack'}`)
  const volumes = [...facts.list('volume')].filter(({ labels }) => ownerOf(labels) === stack)
  // The setting may have changed since the copy. The volumes of an earlier build do not name their source.
  const sources = [facts.get('gitSource', parent)?.previews?.dataFrom, ...volumes.map(({ copiedFrom }) => copiedFrom)]
  const closed = sources.find((source) => source && !mayDeploy(user, source))
  if (closed) throw refusal(user, '', `enter the preview ${stack}, which has the data of ${closed}`, ['Stacks', closed])
  return { ...deployer, user: account }
}

/** Allows entering a task that reaches no more than the user may. @throws permission-denied `not-granted` */
export function judgeEntry(deployer: Deployer, task: Task): void {
  if (task.oneOff !== undefined && task.oneOff.userId !== deployer.user.id)
    throw refusal(deployer.user, '', "enter another user's command")
  const rights = requireTaskRights(deployer, task)
  judgeShell(rights, task)
  judgeMountedVolumes(rights, task, containerIn(task.spec)?.mounts ?? [])
}

function requireTaskRights(deployer: Deployer, { serviceAnnotations }: Task): Deployer {
  const stack = ownerOf(serviceAnnotations?.labels)
  return withinStack(requireEntryRights(deployer, stack), stack)
}

/**
 * Returns a deployer's one-off task with the owners of its volumes, because nobody knows its node yet.
 * @throws permission-denied `not-granted`
 */
export function claimOneOff(deployer: Deployer, task: Task): Task {
  const container = containerIn(task.spec)
  if (task.spec === undefined || container === undefined) return task
  const mounts = claimMounts(requireTaskRights(deployer, task), task.serviceAnnotations?.name ?? '', container.mounts)
  return { ...task, spec: { ...task.spec, runtime: { $case: 'container', value: { ...container, mounts } } } }
}

/** Allows a new one-off task. @throws permission-denied `not-granted` */
export function judgeOneOff(deployer: Deployer, task: Task): void {
  const { user, facts } = deployer
  judgeEntry(deployer, task)
  if (task.spec?.networks.some(({ target }) => facts.get('network', target)?.spec?.driver?.name === 'host'))
    throw refusal(user, 'TaskTemplate.Networks', "run a command on a host's network")
  const rights = requireEntryRights(deployer, ownerOf(task.serviceAnnotations?.labels))
  judgeResources(rights, undefined, toSingleReplica(task))
}

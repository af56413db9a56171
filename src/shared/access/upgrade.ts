/**
 * Converts a store of version 0.3, in which users had grants of their own and nothing recorded that a stack is
 * delegated. Such a store comes from a restored backup, or from an old disk.
 */
import { StoredUser, UserSpec } from '../../../proto/gen/objects.ts'
import { STACK_GRANT_NAMES, USER_GRANT_NAMES } from '../api-types/users.ts'
import { CONFINED_LABEL } from '../base/stack-labels.ts'
import { findAccount, listDeployers } from './accounts.ts'
import { DEFAULT_TASKS, grantsOf, hasStackLimits, isGrantable, isStackAccount, stackOwning } from './users.ts'
import type { WholeStore } from './users.ts'

/** Returns the account that a stack gets, or undefined if the stack is a preview or stays admin-only. */
export function deriveAccount(facts: WholeStore, stack: string): StoredUser | undefined {
  const account = findAccount(facts, stack)
  if (stack === '' || Object.hasOwn(account.previews, stack)) return undefined
  const deployers = listDeployers(facts, stack)
  if (deployers.length === 0 && !hasDeployersTraces(facts, stack)) return undefined
  return { ...withSharedGrants(facts, account, deployers), delegated: true }
}

/** Returns whether the stack has anything that a deployer or a commit has written, even if that user is gone. */
function hasDeployersTraces(facts: WholeStore, stack: string): boolean {
  const listOwned = <K extends 'service' | 'secret' | 'config'>(kind: K) =>
    [...facts.list(kind)].filter((object) => stackOwning(object) === stack)
  const source = facts.get('gitSource', stack)
  return (
    Boolean(source?.projectDeployerId) ||
    Boolean(facts.get('stackVariables', stack)?.changedByDeployers.length) ||
    [...facts.list('release')].some((release) => release.stack === stack && release.deployerId !== '') ||
    [...listOwned('secret'), ...listOwned('config')].some(({ author }) => Boolean(author)) ||
    listOwned('service').some(({ spec }) => {
      const { image = [], paths = [] } = spec?.authors ?? {}
      return CONFINED_LABEL in (spec?.annotations?.labels ?? {}) || image.length + paths.length > 0
    })
  )
}

/**
 * Gives a stack's account the grants that all of its deployers have, and the lowest of their limits. So nobody gains a
 * permission. Grants that amount to root are dropped.
 */
function withSharedGrants(facts: WholeStore, account: StoredUser, deployers: readonly StoredUser[]): StoredUser {
  const { spec = UserSpec.create() } = account
  const [stack = ''] = grantsOf(account, 'Stacks')
  // Commits and previews have only the account's grants.
  const writers = facts.get('gitSource', stack)?.url ? [...deployers, StoredUser.create()] : deployers
  const grants = STACK_GRANT_NAMES.flatMap((grant) => {
    const all = writers.flatMap((user) => grantsOf(user, grant))
    const shared = all.filter((value) => writers.every((user) => grantsOf(user, grant).includes(value)))
    const values = [...new Set([...grantsOf(account, grant), ...shared])].filter((value) => isGrantable(grant, value))
    return values.length === 0 ? [] : [[grant, { values }] as const]
  })
  // A user's limit was for all of its stacks together.
  const listShares = (key: 'memoryBytes' | 'nanoCpus' | 'tasks'): readonly number[] =>
    writers.map((user) => Math.ceil((user.spec?.[key] ?? 0) / Math.max(1, grantsOf(user, 'Stacks').length)))
  const tasks = listShares('tasks')
  const limits = {
    memoryBytes: findLowest([spec.memoryBytes, ...listShares('memoryBytes')]),
    nanoCpus: findLowest([spec.nanoCpus, ...listShares('nanoCpus')]),
    tasks: findLowest([
      spec.tasks,
      ...tasks.map((each) => each || spec.tasks || (tasks.some(Boolean) ? DEFAULT_TASKS : 0)),
    ]),
    imageBytes: findLowest([spec.imageBytes, ...writers.map((user) => user.spec?.imageBytes ?? 0)]),
    workersOnly: [account, ...writers].some((user) => user.spec?.workersOnly) || undefined,
  }
  return {
    ...account,
    spec: { ...spec, ...limits, grants: { Stacks: { values: [stack] }, ...Object.fromEntries(grants) } },
  }
}

/** 0 stands for no limit. */
const findLowest = (limits: readonly number[]): number => limits.filter(Boolean).toSorted((a, b) => a - b)[0] ?? 0

export function hasOwnGrants(user: StoredUser): boolean {
  if (user.spec === undefined || isStackAccount(user)) return false
  return hasStackLimits(user.spec) || STACK_GRANT_NAMES.some((grant) => grantsOf(user, grant).length > 0)
}

export function withoutOwnGrants(user: StoredUser): StoredUser {
  const { annotations, role, imageBytes, grants } = user.spec ?? UserSpec.create()
  const kept = USER_GRANT_NAMES.flatMap((name) => (grants[name] ? [[name, grants[name]] as const] : []))
  return { ...user, spec: UserSpec.create({ annotations, role, imageBytes, grants: Object.fromEntries(kept) }) }
}

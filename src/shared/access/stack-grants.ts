/**
 * Grants to a stack. They are stored in the stack's account: a user without keys that may deploy only this stack.
 * Within the stack, each deployer has the account's grants in addition to its own.
 */
import { StoredUser, UserSpec } from '../../../proto/gen/objects.ts'
import { GRANT_NAMES, STACK_ACCOUNT, type GrantName } from '../api-types/users.ts'
import { grantsOf, mayDeploy, type Deployer } from './users.ts'

interface Users {
  get(kind: 'user', id: string): StoredUser | undefined
}

export const stackAccountId = (stack: string): string => STACK_ACCOUNT + stack

/** Returns the user or stack account with this id. A stack without a stored account gets a default account. */
export function findDeployer(users: Users, id: string): StoredUser | undefined {
  const stored = users.get('user', id)
  if (!id.startsWith(STACK_ACCOUNT)) return stored && withPreviews(users, stored)
  if (stored !== undefined) return stored
  const grants = { Stacks: { values: [id.slice(STACK_ACCOUNT.length)] } }
  return StoredUser.create({ id, spec: { annotations: { name: id }, role: 'deployer', grants } })
}

/** Adds the previews of the user's stacks to the user. The user may view a preview, but only git changes it. */
export function withPreviews(users: Users, user: StoredUser): StoredUser {
  const previews = [...grantsOf(user, 'Stacks'), ...grantsOf(user, 'ViewedStacks')].flatMap((stack) =>
    Object.entries(users.get('user', stackAccountId(stack))?.previews ?? {}),
  )
  return previews.length === 0 ? user : { ...user, previews: Object.fromEntries(previews) }
}

/** Returns the stored accounts of the stacks that a user may deploy. */
export function listStackAccounts(users: Users, user: StoredUser): readonly StoredUser[] {
  return grantsOf(user, 'Stacks').flatMap(
    (stack) => (mayDeploy(user, stack) ? users.get('user', stackAccountId(stack)) : undefined) ?? [],
  )
}

/** Merges the accounts' grants of the given kinds into the user's grants. */
export function withGrantsOf(
  user: StoredUser,
  accounts: readonly StoredUser[],
  kinds: readonly GrantName[],
): StoredUser {
  if (user.spec === undefined || accounts.length === 0) return user
  const merged = kinds.flatMap((kind) => {
    const values = [...new Set([user, ...accounts].flatMap((each) => grantsOf(each, kind)))]
    return values.length === 0 ? [] : [[kind, { values }] as const]
  })
  return { ...user, spec: { ...user.spec, grants: { ...user.spec.grants, ...Object.fromEntries(merged) } } }
}

/**
 * Returns the user with its effective permissions in one stack. The grants of the user and of the stack's account are
 * combined, and the lower of each pair of limits applies.
 */
export function inStack(users: Users, user: StoredUser, stack: string): StoredUser {
  const account = mayDeploy(user, stack) ? users.get('user', stackAccountId(stack)) : undefined
  if (account?.spec === undefined) return user
  const own = withGrantsOf(user, [account], GRANT_NAMES).spec ?? UserSpec.create()
  const granted = account.spec
  const lower = (key: 'memoryBytes' | 'nanoCpus' | 'tasks' | 'imageBytes'): number =>
    Math.min(own[key] || granted[key], granted[key] || own[key])
  const limits = { memoryBytes: lower('memoryBytes'), nanoCpus: lower('nanoCpus'), tasks: lower('tasks') }
  const workersOnly = own.workersOnly === true || granted.workersOnly
  return { ...user, spec: { ...own, ...limits, imageBytes: lower('imageBytes'), workersOnly } }
}

export function withinStack(deployer: Deployer, stack: string): Deployer {
  const user = inStack(deployer.facts, deployer.user, stack)
  return user === deployer.user ? deployer : { ...deployer, user }
}

/** A stack's grants and limits are stored in its account: a user without keys that may deploy only this stack. */
import { StoredUser } from '../../../proto/gen/objects.ts'
import { STACK_ACCOUNT, type GrantName } from '../api-types/users.ts'
import { grantsOf, mayDeploy, type WholeStore } from './users.ts'

interface Users {
  get(kind: 'user', id: string): StoredUser | undefined
}

export const stackAccountId = (stack: string): string => STACK_ACCOUNT + stack

/** Returns a stack's account. A stack without a stored account gets a default account. */
export function findAccount(users: Users, stack: string): StoredUser {
  const id = stackAccountId(stack)
  const spec = { annotations: { name: id }, role: 'deployer', grants: { Stacks: { values: [stack] } } }
  return users.get('user', id) ?? StoredUser.create({ id, spec })
}

/** Returns the user or stack account with this id. A stack without a stored account gets a default account. */
export function findDeployer(users: Users, id: string): StoredUser | undefined {
  if (id.startsWith(STACK_ACCOUNT)) return findAccount(users, id.slice(STACK_ACCOUNT.length))
  const stored = users.get('user', id)
  return stored && withPreviews(users, stored)
}

export const listDeployers = (facts: WholeStore, stack: string): readonly StoredUser[] =>
  [...facts.list('user')].filter((user) => mayDeploy(user, stack) && user.id !== stackAccountId(stack))

/** Returns whether the stack's commits are deployed without an admin's permissions. */
export function followsAsDeployer(facts: WholeStore, stack: string): boolean {
  const source = facts.get('gitSource', stack)
  return source !== undefined && source.url !== '' && !source.adminRights
}

/** Returns whether somebody who is no admin may write to the stack, or could earlier. A preview is always delegated. */
export function isDelegated(facts: WholeStore, stack: string): boolean {
  if (stack === '') return false
  const { delegated = false, previews } = findAccount(facts, stack)
  if (delegated || Object.hasOwn(previews, stack)) return true
  return followsAsDeployer(facts, stack) || listDeployers(facts, stack).length > 0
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

/** Merges the accounts' grants of the given kinds into the user's, to decide what it may look at. */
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

/** Returns the user with the grants and limits of one stack. It keeps its name, which its loaded images have. */
export const inStack = (user: StoredUser, { spec }: StoredUser): StoredUser => ({
  ...user,
  spec: spec && { ...spec, annotations: user.spec?.annotations },
})

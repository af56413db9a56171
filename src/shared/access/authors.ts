/**
 * An action has the lowest rights among its authors. The leader records which deployer has chosen an image, a file or a
 * variable. When another user gives that to a service, these functions tell whether the author could have done so itself.
 *
 * An author is the id of a deployer or of a stack's account, `ADMIN`, or `UNKNOWN_AUTHOR`.
 */
import type { ServiceSpec, StoredUser } from '../../../proto/gen/objects.ts'
import { hasCode } from '../base/errors.ts'
import { AUTHORS_LEVEL } from '../base/feature-level.ts'
import { lacksConstraint } from './changes.ts'
import { claimService } from './claims.ts'
import { findDeployer, inStack, stackAccountId } from './stack-grants.ts'
import { judgeShell } from './tasks.ts'
import { hasRole, isStackAccount, mayDeploy, nameOf, stackOwning, type WholeStore } from './users.ts'

/** All admins are one author, because none has more rights than another. */
export const ADMIN = ''
/** Stands for one of the stack's deployers, in an object from before authors were recorded. */
export const UNKNOWN_AUTHOR = '?'

export const recordsAuthors = (facts: Pick<WholeStore, 'cluster'>): boolean =>
  (facts.cluster()?.featureLevel ?? 0) >= AUTHORS_LEVEL

/** Whoever can push to the stack's repository counts as a deployer. */
export const hasDeployers = (facts: WholeStore, stack: string): boolean =>
  facts.get('gitSource', stack)?.adminRights === false || listDeployers(facts, stack).length > 0

const listDeployers = (facts: WholeStore, stack: string): readonly StoredUser[] =>
  [...facts.list('user')].filter((user) => mayDeploy(user, stack))

/** Returns the author as the subject of a sentence, such as `user ci`. */
export function formatAuthor(facts: WholeStore, author: string): string {
  if (author === UNKNOWN_AUTHOR) return 'a deployer'
  const user = findDeployer(facts, author)
  if (user === undefined) return 'a removed user'
  return isStackAccount(user) ? 'a commit' : `user ${nameOf(user)}`
}

/** Returns whether the author's present rights allow all that the service's tasks reach: the host, and objects of others. */
export function mayAuthorReach(facts: WholeStore, author: string, spec: ServiceSpec): boolean {
  return isAllowed(facts, author, spec, (user) => mayReach(facts, user, spec))
}

/** As `mayAuthorReach`, for the author of the service's code. That must also stay on the nodes that its author may use. */
export function mayAuthorRun(facts: WholeStore, author: string, spec: ServiceSpec): boolean {
  return isAllowed(facts, author, spec, (user) => {
    const rights = inStack(facts, user, stackOwning({ spec }))
    return !lacksConstraint(rights, spec) && mayReach(facts, user, spec)
  })
}

function isAllowed(
  facts: WholeStore,
  author: string,
  spec: ServiceSpec,
  allows: (user: StoredUser) => boolean,
): boolean {
  if (author === ADMIN) return true
  const stack = stackOwning({ spec })
  if (author === UNKNOWN_AUTHOR && listDeployers(facts, stack).some(allows)) return true
  const user = findDeployer(facts, author)
  if (user !== undefined && hasRole(user, 'admin')) return true
  if (user !== undefined && mayDeploy(user, stack)) return allows(user)
  // The work of a user who has left keeps the rights that every deployer of the stack has.
  const account = findDeployer(facts, stackAccountId(stack))
  return account !== undefined && allows(account)
}

function mayReach(facts: WholeStore, user: StoredUser, spec: ServiceSpec): boolean {
  const findNetwork = (reference: string) =>
    facts.get('network', reference) ?? [...facts.list('network')].find((each) => nameOf(each) === reference)
  try {
    const deployer = { user, facts, images: [] }
    const { task, annotations } = claimService(deployer, spec, undefined, findNetwork)
    judgeShell(deployer, { spec: task, serviceAnnotations: annotations })
    return true
  } catch (error) {
    if (hasCode(error, 'not-granted')) return false
    throw error
  }
}

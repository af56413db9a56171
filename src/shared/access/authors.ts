/**
 * Limits an action to the permissions of its least privileged author.
 *
 * The leader records which deployer chose an image, a file or a variable. Another user may later give that input to a
 * service. These functions check whether the author could have done the same.
 *
 * An author is the id of a deployer or of a stack's account, `ADMIN`, or `UNKNOWN_AUTHOR`.
 */
import type { Service, ServiceSpec, StoredUser } from '../../../proto/gen/objects.ts'
import { hasCode } from '../base/errors.ts'
import { CONFINED_LABEL, IMAGE_LABEL } from '../base/stack-labels.ts'
import { authorizeChange, lacksConstraint } from './changes.ts'
import { claimService } from './claims.ts'
import { authorizeHostGateway } from './containment.ts'
import { findDeployer, inStack, stackAccountId } from './stack-grants.ts'
import { imagesIn, authorizeShell } from './tasks.ts'
import { hasRole, isStackAccount, mayDeploy, nameOf, stackOwning, type Deployer, type WholeStore } from './users.ts'

/** All admins count as one author, because they have the same permissions. */
export const ADMIN = ''
/** The author of an object that was stored before authors were recorded. It may be any deployer of the stack. */
export const UNKNOWN_AUTHOR = '?'

/**
 * Returns whether a non-admin can deploy the stack. Anyone who can push to the stack's repository counts as a deployer,
 * unless its commits are deployed with admin permissions.
 */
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

/**
 * Returns whether the author's current permissions cover everything that the service's tasks can access, on the host
 * and in other stacks.
 */
export function mayAuthorReach(facts: WholeStore, author: string, spec: ServiceSpec): boolean {
  return isAllowed(facts, author, spec, (user) => mayReach(facts, user, spec))
}

/**
 * Returns whether the author's code may run in the service. In addition to the checks of `mayAuthorReach`, the service
 * must stay on nodes that the author may use.
 */
export function mayAuthorRun(facts: WholeStore, author: string, spec: ServiceSpec): boolean {
  return isAllowed(facts, author, spec, (user) => {
    const permissions = inStack(facts, user, stackOwning({ spec }))
    return !lacksConstraint(permissions, spec) && mayReach(facts, user, spec)
  })
}

/**
 * Returns whether the author could have written the whole spec. In addition to the checks of `mayAuthorRun`, this
 * covers the rest of the spec, such as its labels and routes.
 */
export function mayAuthorWrite(
  facts: WholeStore,
  author: string,
  service: Service,
  { before, spec }: { readonly before: ServiceSpec | undefined; readonly spec: ServiceSpec },
): boolean {
  const mayWrite = (user: StoredUser): boolean =>
    isGranted(() => {
      const deployer = { user, facts, images: imagesIn(spec.task) }
      const after = { ...service, spec: claimAs(deployer, spec) }
      authorizeChange(deployer, { kind: 'service', before: before && { ...service, spec: before }, after })
    })
  // `mayWrite` checks a confined copy of the spec. An admin's service is stored unconfined, so changed labels could
  // give it routes that refer to other stacks.
  const labels = spec.annotations?.labels ?? {}
  const mayLeaveStack = !(CONFINED_LABEL in labels) && !haveSameLabels(labels, before?.annotations?.labels ?? labels)
  return mayAuthorRun(facts, author, spec) && isAllowed(facts, author, spec, (user) => !mayLeaveStack && mayWrite(user))
}

type Labels = Readonly<Record<string, string>>

const haveSameLabels = (left: Labels, right: Labels): boolean =>
  Object.keys({ ...left, ...right }).every((key) => key === IMAGE_LABEL || left[key] === right[key])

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
  // The author is unknown or has lost access. Use the permissions that all deployers of the stack share.
  const account = findDeployer(facts, stackAccountId(stack))
  return account !== undefined && allows(account)
}

function claimAs(deployer: Deployer, spec: ServiceSpec): ServiceSpec {
  const { facts } = deployer
  const findNetwork = (reference: string) =>
    facts.get('network', reference) ?? [...facts.list('network')].find((each) => nameOf(each) === reference)
  return claimService(deployer, spec, undefined, findNetwork)
}

function mayReach(facts: WholeStore, user: StoredUser, spec: ServiceSpec): boolean {
  return isGranted(() => {
    const deployer = { user, facts, images: [] }
    authorizeHostGateway(deployer, spec)
    const { task, annotations } = claimAs(deployer, spec)
    authorizeShell(deployer, { spec: task, serviceAnnotations: annotations })
  })
}

function isGranted(authorize: () => void): boolean {
  try {
    authorize()
    return true
  } catch (error) {
    if (hasCode(error, 'not-granted')) return false
    throw error
  }
}

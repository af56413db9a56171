/**
 * An action has the lowest rights among its authors. The leader records which deployer has chosen an image, a file or a
 * variable. When another user gives that to a service, these functions tell whether the author could have done so itself.
 *
 * An author is the id of a deployer or of a stack's account, `ADMIN`, or `UNKNOWN_AUTHOR`.
 */
import type { Service, ServiceSpec, StoredUser } from '../../../proto/gen/objects.ts'
import { hasCode } from '../base/errors.ts'
import { AUTHORS_LEVEL } from '../base/feature-level.ts'
import { CONFINED_LABEL, IMAGE_LABEL } from '../base/stack-labels.ts'
import { judgeChange, lacksConstraint } from './changes.ts'
import { claimService } from './claims.ts'
import { judgeHostGateway } from './containment.ts'
import { findDeployer, inStack, stackAccountId } from './stack-grants.ts'
import { imagesIn, judgeShell } from './tasks.ts'
import { hasRole, isStackAccount, mayDeploy, nameOf, stackOwning, type Deployer, type WholeStore } from './users.ts'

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

/** As `mayAuthorRun`, for an author who may have chosen any text of the spec, also its labels and routes. */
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
      judgeChange(deployer, { kind: 'service', before: before && { ...service, spec: before }, after })
    })
  // The routes of an admin's service are not confined to its stack, whatever the checks above say.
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
  // The work of a user who has left keeps the rights that every deployer of the stack has.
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
    judgeHostGateway(deployer, spec)
    const { task, annotations } = claimAs(deployer, spec)
    judgeShell(deployer, { spec: task, serviceAnnotations: annotations })
  })
}

function isGranted(judge: () => void): boolean {
  try {
    judge()
    return true
  } catch (error) {
    if (hasCode(error, 'not-granted')) return false
    throw error
  }
}

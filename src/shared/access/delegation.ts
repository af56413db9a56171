/** Gives a caller the permissions of a delegated stack, and finds the services that exceed them. */
import { TaskState, UpdateState } from '../../../proto/gen/objects.ts'
import type { Service, ServiceSpec, StoredUser, Task } from '../../../proto/gen/objects.ts'
import { hasCode } from '../base/errors.ts'
import { DELEGATION_LEVEL } from '../base/feature-level.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { findAccount, isDelegated } from './accounts.ts'
import { claimMounts, confineService } from './claims.ts'
import { authorizeHostGateway } from './containment.ts'
import { formatOptions, refusal } from './refusals.ts'
import { authorizePorts, authorizeSpec } from './services.ts'
import { authorizeShell } from './tasks.ts'
import { mayDeploy, stackOwning, type Deployer, type MissingGrant, type WholeStore } from './users.ts'
import { nameOf, containerIn } from '../service-spec/lookups.ts'

/** A service that exceeds the grants of its stack, with its spec or with one of its tasks. */
export interface Misfit {
  readonly service: string
  readonly missing: readonly MissingGrant[]
  /** The refusal of a setting that no grant allows. */
  readonly obstacle: string | undefined
}

/**
 * Authorises a caller to change a stack, and returns the context with the stack's account as its user.
 * @throws permission-denied `not-granted`
 */
export function actForStack(caller: Deployer, stack: string, field = ''): Deployer {
  const { user, facts, isAdmin } = caller
  if (!mayDeploy(user, stack)) throw refusal(user, field, `change the stack ${stack}`, ['Stacks', stack])
  // The stacks of an old backup lack their limits until the leader has converted them, just after its start.
  if (isAdmin !== true && (facts.cluster()?.featureLevel ?? DELEGATION_LEVEL) < DELEGATION_LEVEL)
    throw refusal(user, '', `change the stack ${stack} yet`, { advice: 'the cluster is being restored; try again' })
  const account = findAccount(facts, stack)
  const [misfit] = account.undecided === true && isAdmin !== true ? listMisfits(facts, account) : []
  if (misfit === undefined) return { ...caller, user: account }
  const advice = 'an admin must decide about it; see "essaim status"'
  throw refusal(user, '', `change the stack ${stack}, whose service ${misfit.service} exceeds its grants`, { advice })
}

/** Returns the context for an admin's writes to a stack, or undefined if the stack is admin-only. */
export function findAdminsAccess(facts: WholeStore, stack: string): Deployer | undefined {
  return isDelegated(facts, stack) ? { user: findAccount(facts, stack), facts, images: [], isAdmin: true } : undefined
}

/** Checks the services of the account's stack, and their live tasks. */
export const listMisfits = (facts: WholeStore, account: StoredUser): readonly Misfit[] => [
  ...listServiceMisfits(facts, account),
  ...listTaskMisfits(facts, account),
]

/** Checks each service of the account's stack as its next write would, except for images and limits. */
export function listServiceMisfits(facts: WholeStore, account: StoredUser): readonly Misfit[] {
  const services = [...facts.list('service')].filter((service) => mayDeploy(account, stackOwning(service)))
  return services.flatMap((service) => {
    // An update that fails returns to the previous spec without a check.
    const isUpdating = service.updateStatus?.state === UpdateState.UPDATING
    const specs = isUpdating ? [service.spec, service.previousSpec] : [service.spec]
    return specs
      .filter((spec) => spec !== undefined)
      .flatMap(
        (spec) => findMisfit(facts, account, nameOf(service), (admin) => authorizeVersion(admin, service, spec)) ?? [],
      )
  })
}

/** Checks the present spec of a service as its next write would. Returns undefined if it fits. */
export function findServiceMisfit(facts: WholeStore, account: StoredUser, service: Service): Misfit | undefined {
  const { spec } = service
  return spec && findMisfit(facts, account, nameOf(service), (admin) => authorizeVersion(admin, service, spec))
}

function authorizeVersion(deployer: Deployer, service: Service, spec: ServiceSpec): void {
  const stored = { ...service, spec }
  authorizeHostGateway(deployer, spec)
  const confined = confineService(deployer, spec, stored, (id) => deployer.facts.get('network', id))
  authorizeSpec(deployer, stored, { ...service, spec: confined })
}

/**
 * Checks each task of the account's stack that has not ended. After a paused update or a removal, such a task has a
 * spec that no service has, and a deployer can still reach it through the stack's volumes and networks.
 */
export function listTaskMisfits(facts: WholeStore, account: StoredUser): readonly Misfit[] {
  const tasks = [...facts.list('task')].filter(
    (task) => isLive(task) && mayDeploy(account, ownerOf(task.serviceAnnotations?.labels)),
  )
  // Replicas have equal specs, so it is enough to check one of them.
  const toKey = ({ serviceAnnotations, spec, endpoint }: Task): string =>
    JSON.stringify([serviceAnnotations, spec, endpoint?.spec])
  const distinct = new Map(tasks.map((task) => [toKey(task), task]))
  return [...distinct.values()].flatMap((task) => findTaskMisfit(facts, account, task) ?? [])
}

/** Checks the spec and the ports of one task. Returns undefined if it fits. */
export const findTaskMisfit = (facts: WholeStore, account: StoredUser, task: Task): Misfit | undefined =>
  findMisfit(facts, account, task.serviceAnnotations?.name ?? '', (admin) => authorizeTask(admin, task))

/** Returns why the stack cannot have the misfit, with the command that would allow it. */
export function describeMisfit(stack: string, { obstacle, missing }: Misfit): string {
  return (
    obstacle ?? `it may not ${missing[0]?.action ?? ''} without "essaim stack grant ${stack} ${formatOptions(missing)}"`
  )
}

function isLive({ status, desiredState, nodeId }: Task): boolean {
  const hasEnded = (status?.state ?? TaskState.NEW) > TaskState.RUNNING
  const neverStarts = nodeId === '' && desiredState > TaskState.COMPLETE
  return !hasEnded && !neverStarts
}

function authorizeTask(deployer: Deployer, { spec, serviceAnnotations, endpoint }: Task): void {
  const container = containerIn(spec)
  if (spec === undefined || container === undefined) return
  const value = claimMounts(deployer, serviceAnnotations?.name ?? '', container)
  authorizeShell(deployer, { serviceAnnotations, spec: { ...spec, runtime: { $case: 'container', value } } })
  // A task holds its host ports itself, even after its service has dropped them.
  authorizePorts(deployer, endpoint?.spec, endpoint?.spec)
}

/** Runs a check with an admin's access, and collects its refusals. Returns undefined if there are none. */
function findMisfit(
  facts: WholeStore,
  account: StoredUser,
  service: string,
  authorize: (admin: Deployer) => void,
): Misfit | undefined {
  const missing: MissingGrant[] = []
  try {
    authorize({ user: account, facts, images: [], isAdmin: true, missing })
  } catch (error) {
    if (!hasCode(error, 'not-granted')) throw error
    return { service, missing, obstacle: error.message }
  }
  return missing.length === 0 ? undefined : { service, missing, obstacle: undefined }
}

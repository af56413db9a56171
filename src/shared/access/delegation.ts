/** Gives a caller the permissions of a delegated stack, and finds the services that exceed them. */
import { UpdateState, type Service, type ServiceSpec, type StoredUser } from '../../../proto/gen/objects.ts'
import { hasCode } from '../base/errors.ts'
import { DELEGATION_LEVEL } from '../base/feature-level.ts'
import { findAccount, isDelegated } from './accounts.ts'
import { confineService } from './claims.ts'
import { authorizeHostGateway } from './containment.ts'
import { refusal } from './refusals.ts'
import { authorizeSpec } from './services.ts'
import { mayDeploy, nameOf, stackOwning, type Deployer, type MissingGrant, type WholeStore } from './users.ts'

/** A service that exceeds the grants of its stack. */
interface Misfit {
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

/** Checks each service of the account's stack as its next write would, except for images and limits. */
export function listMisfits(facts: WholeStore, account: StoredUser): readonly Misfit[] {
  const services = [...facts.list('service')].filter((service) => mayDeploy(account, stackOwning(service)))
  return services.flatMap((service) => {
    // An update that fails returns to the previous spec without a check.
    const isUpdating = service.updateStatus?.state === UpdateState.UPDATING
    const specs = isUpdating ? [service.spec, service.previousSpec] : [service.spec]
    return specs.flatMap((spec) => (spec && findMisfit(facts, account, { ...service, spec })) ?? [])
  })
}

function findMisfit(facts: WholeStore, user: StoredUser, service: Service & { spec: ServiceSpec }): Misfit | undefined {
  const missing: MissingGrant[] = []
  const deployer = { user, facts, images: [], isAdmin: true, missing }
  try {
    authorizeHostGateway(deployer, service.spec)
    const spec = confineService(deployer, service.spec, service, (id) => facts.get('network', id))
    authorizeSpec(deployer, service, { ...service, spec })
  } catch (error) {
    if (!hasCode(error, 'not-granted')) throw error
    return { service: nameOf(service), missing, obstacle: error.message }
  }
  return missing.length === 0 ? undefined : { service: nameOf(service), missing, obstacle: undefined }
}

/**
 * The check that every start of a task in a delegated stack passes, whoever asks for it. See
 * docs/design/access.md#revoking-a-grant.
 */
import type { Containment, Service, StoredUser, Task } from '../../../proto/gen/objects.ts'
import { permissionDenied } from '../base/errors.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { findTaskContainment } from './containment.ts'
import { describeMisfit, findAdminsAccess, findServiceMisfit, findTaskMisfit, type Misfit } from './delegation.ts'
import { containerIn } from '../service-spec/lookups.ts'
import { grantsOf, stackOwning, type MissingGrant, type WholeStore } from './users.ts'

/** What the values of the grant `Reach` switch off in a task's containment. */
const REACH = [
  { value: 'node-ports', protection: 'blocksNodePorts', action: "reach the nodes' ports" },
  { value: 'metadata', protection: 'blocksMetadata', action: "reach the cloud's metadata" },
] as const satisfies readonly { value: string; protection: keyof Containment; action: string }[]

/** Checks what a task has or would get: its spec, its ports, and the destinations that its node lets it reach. */
export function findTaskExcess(facts: WholeStore, account: StoredUser, task: Task): Misfit | undefined {
  const misfit = findTaskMisfit(facts, account, withoutRemovedObjects(facts, task))
  if (misfit !== undefined) return misfit
  const missing = listLostReach(facts, account, task)
  return missing.length === 0
    ? undefined
    : { service: task.serviceAnnotations?.name ?? '', missing, obstacle: undefined }
}

/** A release removes old secrets and configs while an earlier task still names them. They need no grant. */
function withoutRemovedObjects(facts: WholeStore, task: Task): Task {
  const container = containerIn(task.spec)
  if (task.spec === undefined || container === undefined) return task
  const secrets = container.secrets.filter(({ objectId }) => facts.get('secret', objectId) !== undefined)
  const configs = container.configs.filter(({ objectId }) => facts.get('config', objectId) !== undefined)
  return { ...task, spec: { ...task.spec, runtime: { $case: 'container', value: { ...container, secrets, configs } } } }
}

function listLostReach(facts: WholeStore, account: StoredUser, task: Task): readonly MissingGrant[] {
  // A service that has not been contained yet gets new tasks from `stack contain`, which can roll back.
  if (task.containment === undefined && task.oneOff === undefined) return []
  // The account may not be stored yet.
  const withAccount: Pick<WholeStore, 'get' | 'cluster'> = {
    cluster: () => facts.cluster(),
    get: ((kind: 'user', id: string) => (id === account.id ? account : facts.get(kind, id))) as WholeStore['get'],
  }
  const desired = findTaskContainment(withAccount, { annotations: task.serviceAnnotations, task: task.spec })
  const lost = REACH.filter(({ protection }) => desired?.[protection] && task.containment?.[protection] !== true)
  return lost.map(({ value, action }) => ({ grant: 'Reach', value, field: '', action }))
}

/**
 * Authorises the start of a service's tasks. An admin-only stack needs no grants.
 * @throws permission-denied `not-granted`
 */
export function authorizeServiceStart(facts: WholeStore, service: Service): void {
  const account = findAdminsAccess(facts, stackOwning(service))?.user
  if (account !== undefined) refuseMisfit(account, findServiceMisfit(facts, account, service))
}

/**
 * Authorises the start of one task, and of its service if it has one.
 * @throws permission-denied `not-granted`
 */
export function authorizeTaskStart(facts: WholeStore, task: Task): void {
  const service = facts.get('service', task.serviceId)
  if (service !== undefined) authorizeServiceStart(facts, service)
  const account = findAdminsAccess(facts, ownerOf(task.serviceAnnotations?.labels))?.user
  if (account !== undefined) refuseMisfit(account, findTaskExcess(facts, account, task))
}

function refuseMisfit(account: StoredUser, misfit: Misfit | undefined): void {
  if (misfit === undefined) return
  const [stack = ''] = grantsOf(account, 'Stacks')
  const message = `cannot start ${misfit.service}, which exceeds the grants of ${stack}: ${describeMisfit(stack, misfit)}`
  throw permissionDenied('not-granted', message, { facts: { field: misfit.missing[0]?.field ?? '' } })
}

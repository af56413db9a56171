/** Places in the manager at which tests inject an error for one object. See injected-errors.ts. */
import { join } from 'node:path'
import type { InjectionPoint } from './injected-errors.ts'

export interface ManagerErrorPoint extends InjectionPoint {
  /** What `object` gives the id of. The points of tasks give the id of their service. */
  readonly of: 'service' | 'network' | 'volume'
  /** See `FaultSite.part`. */
  readonly part: string
}

/** Matches a function or method from its name to the brace that opens its body. */
const bodyOf = (name: string): RegExp => new RegExp(`(?:function |^  (?:async )?)${name}\\([^]*?\\): [^\\n]*\\{$`, 'm')

const at = (
  file: string,
  name: string,
  object: string,
  part: string,
  of: ManagerErrorPoint['of'] = 'service',
): ManagerErrorPoint => ({ file: join('src/manager', file), after: bodyOf(name), object, part, of })

const ORCHESTRATOR = 'replicated-orchestrator loop'

export const MANAGER_ERROR_POINTS = {
  'deciding on a slot': at('orchestrator/slot/index.ts', 'decideSlot', 'input.tasks[0]?.serviceId', ORCHESTRATOR),
  'creating a task': at('orchestrator/task-factory.ts', 'newTask', 'input.service.id', ORCHESTRATOR),
  "the orchestrator's listener": at(
    'orchestrator/service-loop.ts',
    '#onTask',
    'task.serviceId',
    `listener of the ${ORCHESTRATOR}`,
  ),
  'withdrawing a task': at('orchestrator/withdrawal.ts', 'decideWithdrawal', 'input.task.serviceId', 'withdrawal loop'),
  'reaping a task': at('orchestrator/reaper.ts', 'decideTask', 'task.serviceId', 'task-reaper loop'),
  "the reaper's listener": at(
    'orchestrator/reaper.ts',
    'mayBeRemovable',
    'task.serviceId',
    'listener of the task-reaper loop',
  ),
  "the scheduler's listener": at('scheduler/loop.ts', '#setTask', 'task.serviceId', 'listener of the scheduler loop'),
  'choosing a node': at('scheduler/core.ts', '#assign', 'placement.requirement.serviceId', 'scheduler loop'),
  // The task has left its group by then.
  'reserving resources': at('placement/generic-resources.ts', 'demandOn', 'arguments[1].serviceId', 'scheduler loop'),
  'writing an assignment': at('scheduler/loop.ts', 'assigned', 'task.serviceId', 'scheduler loop'),
  // The task has taken its addresses by then.
  'allocating a task': at('allocator/tasks.ts', 'allocated', 'task.serviceId', 'allocator loop'),
  'allocating a service': at('allocator/services.ts', 'allocateService', 'service.id', 'allocator loop'),
  'looking for taken ports': at('facts/published-ports.ts', 'listAwaitedPorts', 'service.id', 'allocator loop'),
  'checking a status': at('dispatcher/reports.ts', 'bounded', 'task.serviceId', 'checking of statuses'),
  'writing a status': at('dispatcher/leader/writes.ts', 'mergeStatus', 'task.serviceId', 'writing of statuses'),
  'assigning a task': at('dispatcher/assignments/node-feed.ts', 'setTask', 'task?.serviceId', 'assignments'),
  'assigning an endpoint': at('dispatcher/assignments/items.ts', 'toEndpoint', 'task.serviceId', 'assignments'),
  'assigning a service': at('dispatcher/assignments/items.ts', 'toServiceEndpoint', 'service.id', 'assignments'),
  'assigning a network': at('dispatcher/assignments/board.ts', '#createChannel', 'networkId', 'assignments', 'network'),
  'assigning a volume': at('dispatcher/assignments/node-feed.ts', 'setVolume', 'volumeId', 'assignments', 'volume'),
  'assigning a route': at('http-routes/http-services.ts', 'hasRevokedHost', 'service.id', 'assignments'),
  'looking after a volume': at('volumes/loop.ts', '#reconcile', 'id', 'volumes loop', 'volume'),
} satisfies Record<string, ManagerErrorPoint>

/** Errors that do more than hold back their object. */
export const SPECIAL_ERROR_POINTS = {
  'authorising a start': at(
    'task-rules/grants.ts',
    'preventRevokedStart',
    "view.get('task', taskId)?.serviceId",
    ORCHESTRATOR,
  ),
  'binding a task to its data': at('volumes/binding.ts', 'bindingOf', 'task.serviceId', 'scheduler loop'),
  'looking for an earlier database': at('volumes/places.ts', 'findEarlierDatabase', 'task.serviceId', 'scheduler loop'),
  'applying a task on its node': at('../worker/tasks/task-set.ts', '#apply', 'task.serviceId', 'task runner'),
  'recording addresses': at('allocator/follow.ts', '#setService', 'service.id', 'allocator loop'),
  'marking the dependents of a task': at(
    'allocator/follow.ts',
    'freesPorts',
    'object.serviceId',
    'listener of the allocator loop',
  ),
  'describing a volume': at('volumes/moves.ts', 'needsMove', 'volume.id', 'description of volumes', 'volume'),
  'reading subnets': at('allocator/networks.ts', 'prefixesOf', 'network.id', 'allocator loop', 'network'),
  'an index': at('store/indexes.ts', 'serviceReferences', 'service.spec?.annotations?.name', 'indexes of the store'),
  'an index of tasks': at('facts/published-ports.ts', 'listBoundPortKeys', 'task.serviceId', 'indexes of the store'),
  // The task is already in the index of its service by then.
  'the index of slots': at('store/task-indexes.ts', 'add', 'task.serviceId', 'indexes of the store'),
  'the index of networks': at('store/task-indexes.ts', 'taskNetworks', 'task.serviceId', 'indexes of the store'),
  'all routes': at('http-routes/http-services.ts', 'httpListeners', "'all'", 'assignments of routes'),
  "the nodes' addresses": at(
    'dispatcher/assignments/address-channel.ts',
    'load',
    "'all'",
    "assignments of the nodes' addresses",
  ),
  "a loop's start": at('stacks/runs/loop.ts', 'protected follow', "'all'", 'runs loop'),
  "a loop's round": at('stacks/runs/loop.ts', 'protected async round', "'all'", 'runs loop'),
  'any listener': at('dispatcher/usage.ts', 'apply', "'all'", 'commit listener'),
  'reviewing a volume': at('replication/groups.ts', 'toGroup', 'volumeIds', 'replication loop', 'volume'),
  'renewing a lease': at('replication/loop.ts', 'toRenewal', 'volume.id', 'renewal of leases', 'volume'),
} satisfies Record<string, ManagerErrorPoint>

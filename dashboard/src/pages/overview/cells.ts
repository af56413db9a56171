import type { Node } from '../../../../src/shared/api-types/cluster.ts'
import type { Problem } from '../../../../src/shared/api-types/status.ts'
import type { Service, Task } from '../../../../src/shared/api-types/swarm.ts'
import { affectsService, hasEnded, serviceNameOf, serviceStackOf } from '../../ui/describe.ts'
import { compareNames } from '../../ui/format.ts'
import { describeTask, type Cell } from './comb.ts'
import { toLabels } from './labels.ts'

/** overview.css has a colour for each. */
export const SHADES = 3

/** The place of a stack in this list chooses its shade. */
export const listStacks = (services: readonly Service[]): readonly string[] =>
  [...new Set(services.map(serviceStackOf))].sort()

export interface MapFacts {
  readonly nodes: readonly Node[]
  readonly services: readonly Service[]
  readonly tasks: readonly Task[]
  readonly problems: readonly Problem[]
}

/** Returns the cells of each node, sorted by name. Tasks for which the scheduler finds no node have the key ''. */
export function toCells({ nodes, services, tasks, problems }: MapFacts): ReadonlyMap<string, readonly Cell[]> {
  const down = new Set(nodes.filter(({ Status }) => Status.State === 'down').map(({ ID }) => ID))
  const stacks = listStacks(services)
  const labels = toLabels(services)
  const shown = tasks.filter(
    (task) => !hasEnded(task) && !task.Stopped && (task.NodeID ?? task.Status.Err) !== undefined,
  )
  const ofService = Map.groupBy(shown, ({ ServiceID }) => ServiceID)
  const cells = new Map<string, Cell[]>()
  for (const service of services.toSorted((a, b) => compareNames(serviceNameOf(a), serviceNameOf(b)))) {
    const name = serviceNameOf(service)
    const label = labels.get(service.ID) ?? []
    const shade = stacks.indexOf(serviceStackOf(service)) % SHADES
    const problem = problems.find((each) => affectsService(each, name))?.Kind
    for (const task of ofService.get(service.ID) ?? []) {
      const { ID: taskId, NodeID = '', Slot } = task
      const state = describeTask(task, { isNodeDown: down.has(NodeID), problem })
      if (!cells.has(NodeID)) cells.set(NodeID, [])
      cells.get(NodeID)?.push({ taskId, service: name, name: Slot ? `${name}.${Slot}` : name, label, shade, ...state })
    }
  }
  return cells
}

import type { TaskSpec } from '../../../proto/gen/objects.ts'
import { endpointOptions } from '../../overlay/plan/endpoint-options.ts'
import { planLog } from '../../runtime/log/driver.ts'
import { ALL_CAPABILITIES, planCapabilities } from '../../runtime/spec/capabilities.ts'

/**
 * Refuses settings that every node would refuse, so that the user learns of them immediately. It skips checks that
 * depend on the machine, because another node may have features that this one lacks.
 * @throws invalid-argument `unknown-log-driver`, `bad-log-option`, `unknown-capability`
 */
export function checkTaskSettings(task: TaskSpec): void {
  for (const { driverOptions } of task.networks) endpointOptions(driverOptions)
  // Without a name, each node uses its own default driver.
  if (task.logDriver !== undefined && task.logDriver.name !== '') planLog(task.logDriver.name, task.logDriver.options)
  if (task.runtime?.$case !== 'container') return
  const { capabilityAdd, capabilityDrop } = task.runtime.value
  planCapabilities({ privileged: false, add: capabilityAdd, drop: capabilityDrop }, ALL_CAPABILITIES)
}

/** Validates the labels that say what may happen to a service's tasks and data. */
import type { Service } from '../../../proto/gen/objects.ts'
import { DATA_LABEL, SCRATCH_LABEL } from '../api-types/slot-volumes.ts'
import { invalidArgument } from '../base/errors.ts'
import { SHARED_LABEL } from '../service-spec/databases.ts'
import { MOVE_LABEL, POINTS_LABEL, TASK_MOVE_LABEL } from '../service-spec/labels.ts'
import { listLabelledPaths } from '../service-spec/slot-volumes.ts'

const LABEL_VALUES = {
  [MOVE_LABEL]: ['never', 'empty', 'cache'],
  [TASK_MOVE_LABEL]: ['never'],
  [SHARED_LABEL]: ['true', 'false'],
  [POINTS_LABEL]: ['off', 'required'],
}

/**
 * Validates the values of the service labels in `LABEL_VALUES`.
 *
 * @throws invalid-argument `bad-spec`
 */
export function checkLabelValues({ spec }: Pick<Service, 'spec'>): void {
  for (const [label, allowed] of Object.entries(LABEL_VALUES)) {
    const value = spec?.annotations?.labels[label]
    if (value !== undefined && !allowed.includes(value))
      throw invalidArgument('bad-spec', `the label ${label} must be ${allowed.join(' or ')}, not "${value}"`, {
        facts: { field: `Labels.${label}` },
      })
  }
  for (const label of [DATA_LABEL, SCRATCH_LABEL]) {
    const entry = spec && listLabelledPaths(spec, label).find((path) => !path.startsWith('/'))
    if (entry === undefined) continue
    const message = `the label ${label} must list absolute paths, separated by commas, not "${entry}"`
    throw invalidArgument('bad-spec', message, { facts: { field: `Labels.${label}` } })
  }
}

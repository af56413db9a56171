/** The name by which users refer to a one-off command. */
import { SHORT_ID_LENGTH } from '../base/ids.ts'

/** Returns the name that Compose would give a one-off container: `shop-web-run-` and the start of its id. */
export const toRunName = (stack: string, service: string, taskId: string): string =>
  `${stack}-${service.replace(`${stack}_`, '')}-run-${taskId.slice(0, SHORT_ID_LENGTH)}`

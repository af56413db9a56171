/** The names that a task's container knows itself by. Clustered software gives them to its peers. Pure. */
import { TaskState, type Node, type Task } from '../../../proto/gen/objects.ts'
import { hasCode } from '../../shared/base/errors.ts'
import { shortId } from '../../shared/base/ids.ts'
import { expandTemplate, templateContext } from '../../shared/service-spec/templates.ts'

/** The label in which an attachment keeps the hostname of its standalone container. */
export const HOSTNAME_LABEL = 'essaim.hostname'

/** The kernel refuses longer hostnames. */
const HOSTNAME_LIMIT = 64

/**
 * Returns the container's hostname and its short id, which is the default hostname. A task that waits for the end of
 * its predecessor has no names yet, because both may have the same hostname.
 */
export function hostnamesOf(task: Task, node: Node | undefined): readonly string[] {
  if (task.desiredState < TaskState.RUNNING) return []
  const containerId = task.status?.container?.containerId ?? ''
  const names = [
    task.hostname ?? hostnameOf(task, node),
    /^[0-9a-f]{64}$/.test(containerId) ? shortId(containerId) : '',
  ]
  return names.filter((name) => name !== '' && name.length <= HOSTNAME_LIMIT)
}

function hostnameOf(task: Task, node: Node | undefined): string {
  const runtime = task.spec?.runtime
  if (runtime?.$case !== 'container') return task.annotations?.labels[HOSTNAME_LABEL] ?? ''
  const { hostname = '', platform: { os = '', architecture = '' } = {} } = node?.description ?? {}
  try {
    return expandTemplate(
      runtime.value.hostname,
      templateContext(task, { id: task.nodeId, hostname, os, architecture }),
    )
  } catch (error) {
    // The node rejects the task with this error.
    if (hasCode(error, 'bad-template')) return ''
    throw error
  }
}

/**
 * Reports a RabbitMQ that gets the data of another service. It keeps its queues in a directory that is named after its
 * host, and starts empty under another hostname. See docs/design/identity.md for why it does not inherit the old one.
 */
import type { Service } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { repositoryOf } from '../../../../shared/syntax/image-reference.ts'
import { withReplicaHostname } from '../../../identity/index.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { listServices } from '../../../facts/stack-index.ts'
import type { ReadView } from '../../../store/index.ts'
import { findService } from '../model/records.ts'
import { runsOnce, sharesData } from '../model/specs.ts'
import type { Draft } from './draft.ts'

const RABBITMQ_IMAGE = /(^|\/)rabbitmq$/
const FIXED_NODE_NAME = /^RABBITMQ_NODE_?NAME=.*@/

/**
 * Call this after the new services are written to the draft.
 * @param existing the stack's services before the release
 */
export function reportLostHostnames(draft: Draft, existing: readonly Service[]): void {
  const { view, stack } = draft.writer
  for (const broker of listServices(view, stack).filter(dependsOnHostname)) {
    const service = nameOf(broker)
    if (draft.dataFrom !== '') {
      const original = findService(view, draft.dataFrom, draft.dataFrom + service.slice(stack.length))
      const hostname = original && findHostname(view, original)
      if (hostname) draft.report({ kind: 'copy-with-other-hostname', service, hostname })
    } else if (!draft.isRollback && existing.every((old) => nameOf(old) !== service)) {
      const renamed = existing.find((old) => dependsOnHostname(old) && sharesData(old.spec, broker.spec))
      const hostname = renamed && findHostname(view, renamed)
      if (hostname) draft.report({ kind: 'other-hostname', service, hostname })
    }
  }
}

function dependsOnHostname({ spec }: Service): boolean {
  const { image = '', hostname = '', env = [] } = containerOf(spec) ?? {}
  const hasFixedName = hostname !== '' || env.some((entry) => FIXED_NODE_NAME.test(entry))
  return RABBITMQ_IMAGE.test(repositoryOf(image)) && !hasFixedName && !runsOnce(spec)
}

/** Returns the hostname of the service's first replica, or '' if each of its containers has had its own. */
function findHostname(view: ReadView, service: Service): string {
  const runtime = withReplicaHostname(view, service)?.runtime
  return runtime?.$case === 'container' ? runtime.value.hostname : ''
}

/** Lets an admin's release take the names and ports that delegated stacks have used first. */
import { PublishMode, type PortConfig, type ReleaseService, type Service } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { isDelegated } from '../../../../shared/access/index.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { ownerOf } from '../../../../shared/base/stack-labels.ts'
import { nextSpecVersion } from '../../../facts/service-state.ts'
import { removeService, writeService } from '../../../task-rules/service-versions.ts'
import type { WriteView } from '../../../store/index.ts'
import { listPublishers } from '../../../facts/published-ports.ts'
import type { Draft } from './draft.ts'

/**
 * Takes the names and ports that the release needs from delegated stacks. The admin must agree, because a
 * mistaken port would stop a colleague's service. While the release runs, deployers cannot take them again.
 */
export function planTakeovers(draft: Draft, { services, networks }: DesiredStack): void {
  takeFromServices(draft, services)
  const { view, stack } = draft.writer
  for (const { id, spec } of networks.flatMap((each) => view.byName('network', nameOf({ spec: each })))) {
    const Name = nameOf({ spec })
    const owner = ownerOf(spec?.annotations?.labels)
    if (!stack.startsWith(`${owner}_`) || !isDelegated(view, owner)) continue
    // Tasks refer to the network by id, so renaming it does not disturb them.
    const name = `${owner}_${id}`
    draft.report({ kind: 'taken-network-name', stack, owner, network: Name, newName: name })
    draft.prepare(`network ${Name}`, (_actor, whole) => {
      const network = whole.get('network', id)
      const annotations = { name, labels: spec?.annotations?.labels ?? {} }
      if (network?.spec) whole.update('network', { ...network, spec: { ...network.spec, annotations } })
    })
  }
}

function takeFromServices(draft: Draft, desired: readonly ReleaseService[]): void {
  const { view, stack, user, nowMs } = draft.writer
  const ports = desired.flatMap(({ spec }) => spec?.endpoint?.ports ?? [])
  const isClaimed = ({ protocol, publishedPort, mode }: PortConfig): boolean =>
    publishedPort !== 0 &&
    ports.some(
      (each) =>
        each.protocol === protocol &&
        each.publishedPort === publishedPort &&
        (each.mode !== PublishMode.HOST || mode !== PublishMode.HOST),
    )
  const holders = new Set([
    ...desired.flatMap(({ name }) => view.byName('service', name)),
    ...ports.flatMap((port) => listPublishers(view, port)),
  ])
  for (const { id, spec } of holders) {
    const Name = nameOf({ spec })
    const owner = ownerOf(spec?.annotations?.labels)
    const hasName = desired.some(({ name }) => name === Name)
    const lost = new Set(spec?.endpoint?.ports.filter(isClaimed).map(({ publishedPort }) => publishedPort))
    const isInTheWay = hasName || lost.size > 0
    if (owner === stack || !isInTheWay || !isDelegated(view, owner)) continue
    if (hasName) draft.report({ kind: 'taken-service-name', stack, owner, service: Name })
    else draft.report({ kind: 'taken-port', stack, owner, service: Name, ports: [...lost] })
    const what = hasName ? 'name' : `port ${[...lost].join(', ')}`
    const change = { cause: `gave the ${what} to the stack ${stack}`, user: user || undefined, atMs: nowMs }
    draft.prepare(`service ${Name}`, (_actor, whole) => {
      const service = whole.get('service', id)
      if (service !== undefined && hasName) removeService(whole, id)
      else if (service !== undefined) writeService(whole, withoutPorts(whole, service, isClaimed), change)
    })
  }
}

function withoutPorts(view: WriteView, service: Service, isLost: (port: PortConfig) => boolean): Service {
  const without = <T extends { readonly ports: readonly PortConfig[] }>(endpoint: T | undefined): T | undefined =>
    endpoint && { ...endpoint, ports: endpoint.ports.filter((port) => !isLost(port)) }
  // Remove the ports from the previous spec too, because a failed update restores that spec without any check.
  const [spec, previousSpec] = [service.spec, service.previousSpec].map(
    (each) => each && { ...each, endpoint: without(each.endpoint) },
  )
  const specVersion = nextSpecVersion(service, view.index)
  return { ...service, spec, previousSpec, specVersion, endpoint: without(service.endpoint) }
}

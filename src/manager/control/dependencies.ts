/** Checks the objects that a service refers to, in the same transaction that writes the service. */
import {
  PublishMode,
  type FileReference,
  type NetworkAttachmentConfig,
  type PortConfig,
  type TaskSpec,
} from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { describeReservation } from '../../shared/releases/reservations.ts'
import { findDownStack } from '../facts/down-stacks.ts'
import type { ReadView } from '../store/contract.ts'
import { findAllocatedMode, listPublishers, publishedBy } from '../facts/published-ports.ts'
import { canShare, toPortKey } from '../../shared/service-spec/ports.ts'
import { find } from './references.ts'
import { badField } from '../../shared/validation/bad-field.ts'

/** Returns the networks with names replaced by ids. */
export function resolveNetworks(
  view: ReadView,
  networks: readonly NetworkAttachmentConfig[],
): readonly NetworkAttachmentConfig[] {
  const seen = new Set<string>()
  return networks.map((config) => {
    const network = find(view, 'network', config.target)
    const name = network.spec?.annotations?.name ?? network.id
    if (network.spec?.ingress === true) {
      throw badField('TaskTemplate.Networks', `Service cannot be explicitly attached to the ingress network "${name}"`)
    }
    if (seen.has(network.id)) throw badField('TaskTemplate.Networks', `network ${name} is given twice`)
    seen.add(network.id)
    return { ...config, target: network.id }
  })
}

/** Checks that the secrets and configs exist and that their names match their ids. */
export function checkReferences(view: ReadView, task: TaskSpec): void {
  if (task.runtime?.$case !== 'container') return
  const check = (kind: 'secret' | 'config', references: readonly FileReference[]): void => {
    const lost = references.filter(
      ({ objectId, objectName }) => view.get(kind, objectId)?.spec?.annotations?.name !== objectName,
    )
    if (lost.length === 0) return
    const names = lost.map(({ objectName }) => objectName).join(', ')
    throw invalidArgument(`${kind}-not-found`, `${lost.length === 1 ? kind : `${kind}s`} not found: ${names}`, {
      facts: { field: kind === 'secret' ? 'TaskTemplate.ContainerSpec.Secrets' : 'TaskTemplate.ContainerSpec.Configs' },
    })
  }
  check('secret', task.runtime.value.secrets)
  check('config', task.runtime.value.configs)
}

/**
 * Checks that no other service has the same ports, or asks for them. A port that the service has already is not
 * checked, because another service may be waiting for it after an automatic rollback.
 *
 * @param stack that of the service; '' if it has none
 * @throws invalid-argument `port-in-use`
 */
export function checkPorts(view: ReadView, ports: readonly PortConfig[], serviceId: string, stack: string): void {
  const current = view.get('service', serviceId)
  const isAllocated = (port: PortConfig): boolean =>
    current !== undefined && findAllocatedMode(current, port) === port.mode
  const added = ports.filter((port) => port.publishedPort !== 0 && !isAllocated(port))
  const requested = new Map(added.map((port) => [toPortKey(port), port.mode]))
  for (const service of new Set(added.flatMap((port) => listPublishers(view, port)))) {
    if (service.id === serviceId) continue
    for (const port of publishedBy(service)) {
      const mode = requested.get(toPortKey(port))
      if (mode === undefined || canShare(mode, port.mode)) continue
      const how = port.mode === PublishMode.HOST ? 'a host-published' : 'an ingress'
      // The view of a deployer lists all services, but finds only its own.
      const isVisible = view.get('service', service.id) !== undefined
      const holder = isVisible ? `service '${service.spec?.annotations?.name ?? ''}' (${service.id})` : 'another stack'
      const problem = `port '${port.publishedPort}' is already in use by ${holder} as ${how} port`
      const facts = { field: 'EndpointSpec.Ports', port: port.publishedPort }
      const downStack = isVisible ? findDownStack(view, service) : undefined
      if (downStack === undefined)
        throw invalidArgument('port-in-use', problem, { facts, hint: 'publish another port' })
      const forRename = downStack === stack ? '. If you have renamed the service, add --prune instead' : ''
      throw invalidArgument('port-in-use', `${problem}: ${describeReservation(downStack, 'port')}${forRename}`, {
        facts,
      })
    }
  }
}

/** Creates, opens and removes the services of a migration in the new cluster. */
import type { ServiceSpec } from '../../../shared/api-types/swarm.ts'
import type { EngineClient } from '../../client.ts'
import { allEnded, isLive, listTasks, unlessMissing, updateService, waitFor, type Waiting } from '../calls.ts'
import { containerOf, networksOf, type NewService } from '../model.ts'
import type { Destination } from '../plan/input.ts'
import type { ImageAccess } from '../transfer/images.ts'
import { listServices } from './objects.ts'

/** On a service that still lacks its ports, its routes or a network. */
const CLOSED_LABEL = 'essaim.migration.closed'
/** Labels that ask for routes, schedules or backups. */
const ACTIVE_LABEL = /^(traefik|essaim)\.(?!migration\.)/i

/**
 * Returns a variant of the service that no client can reach. Returns undefined if that is not possible, because it uses
 * the network of its node, or only a network that others use too.
 */
export function toClosed(service: NewService, { networks }: Destination): NewService | undefined {
  const { spec } = service
  const attached = spec.TaskTemplate?.Networks ?? []
  const Networks = attached.filter(({ Target }) => !networks.some(({ Name, isUsed }) => Name === Target && isUsed))
  if (networksOf(spec).includes('host') || (Networks.length === 0 && attached.length > 0)) return undefined
  const labels = Object.entries(spec.Labels ?? {})
  const plainLabels = labels.filter(([key]) => !ACTIVE_LABEL.test(key))
  const hasPorts = Boolean(spec.EndpointSpec?.Ports?.length)
  const isClosedAlready = !hasPorts && plainLabels.length === labels.length && Networks.length === attached.length
  if (isClosedAlready) return service
  const Labels = { ...Object.fromEntries(plainLabels), [CLOSED_LABEL]: '' }
  const closed = {
    Labels,
    TaskTemplate: { ...spec.TaskTemplate, Networks },
    EndpointSpec: { ...spec.EndpointSpec, Ports: [] },
  }
  return { ...service, spec: { ...spec, ...closed } }
}

/** Creates the services that are missing, and opens those that are closed. */
export async function writeServices({ target, loginOf }: ImageAccess, services: readonly NewService[]): Promise<void> {
  const existing = await listServices(target)
  const write = async (spec: ServiceSpec): Promise<void> => {
    const current = existing.find(({ Spec }) => Spec.Name === spec.Name)
    const headers = loginOf(containerOf(spec).Image ?? '')
    if (current === undefined) await target.json('POST', '/services/create', { body: spec, headers })
    else if (current.Spec.Labels?.[CLOSED_LABEL] !== undefined) await updateService(target, current.ID, spec)
  }
  await allEnded(services.map(({ spec }) => write(spec)))
}

/** Removes the services, and waits until their tasks have stopped. */
export async function removeServices(target: EngineClient, ids: readonly string[], waiting: Waiting): Promise<void> {
  await allEnded(ids.map((id) => target.json('DELETE', `/services/${id}`).catch(unlessMissing)))
  await waitFor(waiting, async () => {
    const task = (await listTasks(target, ids)).find(isLive)
    return (
      task && `the new task ${task.ID} may still run; if its node ${task.NodeID} is gone permanently, remove that node`
    )
  })
}

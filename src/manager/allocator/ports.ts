/**
 * Gives each published port to one service.
 *
 * The control API refuses a spec with a port that is in use, but not every spec passes through it: an automatic
 * rollback restores the previous spec, whose port another service may have got meanwhile. So the allocator decides,
 * from the endpoints in the store. A service gets its other ports and its addresses, and waits for the taken one.
 * A port is also taken while the HTTP proxies have it, or while an old task of another service binds it.
 */
import { PublishMode, UpdateState, type PortConfig, type Service } from '../../../proto/gen/objects.ts'
import {
  findAllocatedMode,
  findRivalTask,
  isHeldByProxy,
  listPublishers,
  listRivals,
} from '../facts/published-ports.ts'
import { toPortKey } from '../../shared/service-spec/ports.ts'
import type { ReadView } from '../store/contract.ts'
import type { Allocations } from './allocations.ts'

/** Returns the ports of the service's next endpoint, or undefined if no port is left to choose. */
export function choosePorts(
  service: Service,
  view: ReadView,
  allocations: Allocations,
): readonly PortConfig[] | undefined {
  const requested = service.spec?.endpoint?.ports ?? []
  const fixed = new Set(requested.map(toPortKey))
  // Entries without a port number keep their earlier port, unless another entry now names that port.
  const spare = (service.endpoint?.ports ?? []).filter(
    (port) => port.mode === PublishMode.INGRESS && !fixed.has(toPortKey(port)) && mayPublish(service, port, view),
  )
  const chosen = new Set<string>()
  const ports: PortConfig[] = []
  for (const port of requested) {
    if (port.mode === PublishMode.HOST || port.publishedPort !== 0) {
      if (mayPublish(service, port, view)) ports.push(port)
      continue
    }
    const isFree = (publishedPort: number): boolean => {
      const candidate = { ...port, publishedPort }
      if (chosen.has(toPortKey(candidate)) || listPublishers(view, candidate).length > 0) return false
      return mayPublish(service, candidate, view)
    }
    const at = spare.findIndex((known) => known.protocol === port.protocol && known.targetPort === port.targetPort)
    const [kept] = at < 0 ? [] : spare.splice(at, 1)
    const publishedPort = kept?.publishedPort ?? allocations.choosePort(isFree)
    if (publishedPort === undefined) return undefined
    chosen.add(toPortKey({ ...port, publishedPort }))
    ports.push({ ...port, publishedPort })
  }
  return ports
}

/** Returns whether the service may get the port, or keep it. */
export function mayPublish(service: Service, port: PortConfig, view: ReadView): boolean {
  // The node chooses this port when the task starts.
  if (port.publishedPort === 0) return true
  const hasPort = findAllocatedMode(service, port) === port.mode
  const rivals = listRivals(view, service.id, port)
  if (hasPort) return rivals.every((rival) => precedes(service, rival))
  return rivals.length === 0 && !isHeldByProxy(view, port) && findRivalTask(view, service.id, port) === undefined
}

/**
 * Decides which of two services keeps a port that both have, as in a store or a backup that version 0.6.0 has written.
 * The later rollback has caused the conflict. If neither shows a rollback any more, the order is arbitrary but stable.
 */
function precedes(service: Service, rival: Service): boolean {
  const differenceMs = findRollbackMs(service) - findRollbackMs(rival)
  return differenceMs === 0 ? service.id < rival.id : differenceMs < 0
}

const ROLLBACK_STATES: readonly UpdateState[] = [
  UpdateState.ROLLBACK_STARTED,
  UpdateState.ROLLBACK_PAUSED,
  UpdateState.ROLLBACK_COMPLETED,
]

/** Returns when the service was rolled back to its present spec, or 0 if it was not. */
const findRollbackMs = ({ updateStatus }: Service): number =>
  updateStatus && ROLLBACK_STATES.includes(updateStatus.state) ? updateStatus.startedAtMs : 0

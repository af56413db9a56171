/** Finds the services that publish a port. */
import type { PortConfig, Service } from '../../proto/gen/objects.ts'
import type { ReadView, StoreIndex } from './store/contract.ts'

type Port = Pick<PortConfig, 'protocol' | 'publishedPort'>

const toKey = ({ protocol, publishedPort }: Port): string => `${protocol}/${publishedPort}`

const SERVICES_BY_PORT: StoreIndex<'service'> = {
  kind: 'service',
  keysOf: (service) => publishedBy(service).map(toKey),
}

/** Returns the fixed ports of the service's spec, and its allocated ports. */
export function publishedBy({ spec, endpoint }: Service): readonly PortConfig[] {
  return [...(spec?.endpoint?.ports ?? []), ...(endpoint?.ports ?? [])].filter((port) => port.publishedPort !== 0)
}

/** Returns the services that publish the port, in any mode. */
export function listPublishers(view: ReadView, port: Port): readonly Service[] {
  return view.byKey(SERVICES_BY_PORT, toKey(port))
}

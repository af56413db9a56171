/** Decides what the addresses of a service's slots mean to its clients. */
import type { SlotAddress } from '../../../proto/gen/dispatcher.ts'
import { ResolutionMode, type Endpoint_VirtualIp, type Service } from '../../../proto/gen/objects.ts'
import { ENDPOINT_MODE_LABEL } from '../../shared/base/stack-labels.ts'
import { findServiceDatabase } from '../../shared/service-spec/databases.ts'
import { hasDataReplicas } from './slots.ts'

/** Returns the addresses that a service keeps in addition to its virtual IPs. */
export function listKeptAddresses({ identities }: Service): readonly Endpoint_VirtualIp[] {
  if (identities === undefined) return []
  return [...identities.slots.flatMap(({ addresses }) => addresses), ...identities.retired]
}

/** An autoscaled service does not count, because clients with a cached address would never use its other replicas. */
function hasOneReplica({ spec, scaling }: Service): boolean {
  const mode = spec?.mode?.mode
  return mode?.$case === 'replicated' && mode.value.replicas === 1 && scaling === undefined
}

export const hasOneDataReplica = (service: Service): boolean => hasOneReplica(service) && hasDataReplicas(service)

/** Returns true if the service's name resolves to the address of its only replica, once its slot has one. */
function isNamedByAddress(service: Service): boolean {
  const { endpoint, annotations } = service.spec ?? {}
  const hasExplicitMode = endpoint?.mode === ResolutionMode.DNSRR || annotations?.labels[ENDPOINT_MODE_LABEL] === 'vip'
  return !hasExplicitMode && hasOneDataReplica(service)
}

/** Returns the value of `ServiceEndpoint.slot_addresses`. */
export function describeSlotAddresses(service: Service, networkId: string): readonly SlotAddress[] {
  if (service.identities === undefined) return []
  const { slots, retired, namedKey } = service.identities
  const onNetwork = (addresses: readonly Endpoint_VirtualIp[]): readonly string[] =>
    addresses.filter((each) => each.networkId === networkId).map(({ address }) => address)
  // The members of a database would take another member for the one that is missing.
  const areInterchangeable = hasOneReplica(service) || findServiceDatabase(service.spec?.task) === undefined
  const current = slots.flatMap(({ key, addresses, wasNamed }) =>
    onNetwork(addresses).map((address) => ({
      address,
      isName: key === namedKey && isNamedByAddress(service),
      leadsToService: wasNamed && areInterchangeable,
    })),
  )
  const former = onNetwork(retired).map((address) => ({ address, isName: false, leadsToService: areInterchangeable }))
  return [...current, ...former]
}

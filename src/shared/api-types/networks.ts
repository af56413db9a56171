/** Engine API: networks. */
import type { EndpointSettings } from './containers.ts'

type StringMap = Readonly<Record<string, string>>

export interface NetworkIpamConfig {
  readonly Subnet?: string
  readonly IPRange?: string
  readonly Gateway?: string
  readonly AuxiliaryAddresses?: StringMap | null
}

export interface NetworkIpam {
  readonly Driver?: string
  readonly Options?: StringMap | null
  readonly Config?: readonly NetworkIpamConfig[] | null
}

/** An endpoint on this node. */
export interface NetworkContainer {
  readonly Name: string
  readonly EndpointID: string
  readonly MacAddress: string
  /** In CIDR notation. */
  readonly IPv4Address: string
  readonly IPv6Address: string
}

export interface NetworkPeer {
  readonly Name: string
  readonly IP: string
}

export interface NetworkResource {
  readonly Name: string
  readonly Id: string
  readonly Created: string
  readonly Scope: 'local' | 'swarm'
  /** The network `none` has the driver named `null`. */
  readonly Driver: string
  readonly EnableIPv4: boolean
  readonly EnableIPv6: boolean
  readonly IPAM: NetworkIpam
  readonly Internal: boolean
  readonly Attachable: boolean
  readonly Ingress: boolean
  readonly ConfigFrom: { readonly Network: string }
  readonly ConfigOnly: boolean
  readonly Containers: Readonly<Record<string, NetworkContainer>> | null
  readonly Options: StringMap | null
  readonly Labels: StringMap
  /** Only for overlay networks with endpoints on this node. */
  readonly Peers?: readonly NetworkPeer[]
}

export interface NetworkCreateRequest {
  readonly Name?: string
  readonly CheckDuplicate?: boolean
  readonly Driver?: string
  readonly Scope?: string
  readonly Internal?: boolean
  readonly Attachable?: boolean
  readonly Ingress?: boolean
  readonly ConfigOnly?: boolean
  readonly ConfigFrom?: { readonly Network?: string } | null
  readonly IPAM?: NetworkIpam | null
  readonly EnableIPv4?: boolean | null
  readonly EnableIPv6?: boolean | null
  readonly Options?: StringMap | null
  readonly Labels?: StringMap | null
}

export interface NetworkConnectRequest {
  readonly Container?: string
  readonly EndpointConfig?: EndpointSettings | null
}

export interface NetworkDisconnectRequest {
  readonly Container?: string
  readonly Force?: boolean
}

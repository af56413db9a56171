/** The fields of `/networks` requests. */
import { fieldsUnder, type Field } from '../convert/field.ts'

const REFUSALS = 'test/unit/api/networks.test.ts: refuses'
const IPV6 = 'test/integration/overlay/ipv6.test.ts: a bridge network with IPv6'
const CONFIGURATIONS = 'test/integration/overlay/local.test.ts: take their settings from a network that keeps them'

export const NETWORK_CREATE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['Name', 'text', 'name of the network'],
  ['CheckDuplicate', 'flag', 'none: names are always unique, as with Docker since 1.44'],
  ['Driver', 'text', 'bridge, macvlan, ipvlan, host, null or overlay'],
  ['Scope', 'text', 'swarm: made on the cluster, for all nodes'],
  ['Internal', 'flag', 'no way out: no route, no masquerading'],
  ['Attachable', 'flag', 'containers run by hand may join an overlay'],
  ['Ingress', 'flag', 'the network of the mesh of published ports'],
  [
    'ConfigOnly',
    'flag',
    'keeps settings for other networks of this node; refused for those of the cluster',
    { test: CONFIGURATIONS },
  ],
  ['ConfigFrom', 'object', 'settings of another network', { test: CONFIGURATIONS }],
  ['ConfigFrom.Network', 'text', 'name or id of a network made with ConfigOnly', { test: CONFIGURATIONS }],
  ['IPAM', 'object', 'addresses'],
  ['IPAM.Driver', 'text', 'default; others are refused', { test: REFUSALS }],
  ['IPAM.Options', 'labels', 'kept for overlays'],
  ['IPAM.Config', 'objects', 'subnets'],
  ['IPAM.Config[].Subnet', 'text', 'range of addresses; chosen when empty'],
  ['IPAM.Config[].IPRange', 'text', 'part of it from which containers get theirs'],
  ['IPAM.Config[].Gateway', 'text', 'address of the bridge'],
  ['IPAM.Config[].AuxiliaryAddresses', 'labels', 'addresses that no container gets'],
  [
    'EnableIPv4',
    'flag',
    'false: containers have only IPv6 addresses; refused for overlays',
    { since: 48, test: REFUSALS },
  ],
  ['EnableIPv6', 'flag', 'containers have an IPv6 address as well', { test: IPV6 }],
  ['Options', 'labels', 'options of the driver: MTU, name of the bridge, parent interface, encryption of an overlay'],
  ['Labels', 'labels', 'labels of the network'],
])

const ENDPOINT = fieldsUnder('EndpointConfig', [
  ['IPAMConfig', 'object', 'addresses that are asked for'],
  ['IPAMConfig.IPv4Address', 'text', 'address of the container'],
  ['IPAMConfig.IPv6Address', 'text', 'IPv6 address of the container', { test: IPV6 }],
  ['IPAMConfig.LinkLocalIPs', 'texts', 'kept, without effect'],
  ['Links', 'texts', '`name:alias`: further DNS names for other containers'],
  ['Aliases', 'texts', 'names in the DNS of the network'],
  ['MacAddress', 'text', 'MAC address'],
  ['DriverOpts', 'labels', 'options of the attachment'],
  ['GwPriority', 'integer', 'which network gives the default route', { since: 48 }],
  ['NetworkID', 'text', 'read-only: shown by inspect'],
  ['EndpointID', 'text', 'read-only: shown by inspect'],
  ['Gateway', 'text', 'read-only: shown by inspect'],
  ['IPAddress', 'text', 'read-only: shown by inspect'],
  ['IPPrefixLen', 'integer', 'read-only: shown by inspect'],
  ['IPv6Gateway', 'text', 'read-only: shown by inspect'],
  ['GlobalIPv6Address', 'text', 'read-only: shown by inspect'],
  ['GlobalIPv6PrefixLen', 'integer', 'read-only: shown by inspect'],
  ['DNSNames', 'texts', 'read-only: shown by inspect'],
])

export const NETWORK_CONNECT_FIELDS: readonly Field[] = [
  ...fieldsUnder('', [
    ['Container', 'text', 'id or name of the container'],
    ['EndpointConfig', 'object', 'how it is attached'],
  ]),
  ...ENDPOINT,
]

export const NETWORK_DISCONNECT_FIELDS: readonly Field[] = fieldsUnder('', [
  ['Container', 'text', 'id or name of the container'],
  ['Force', 'flag', 'also when the container is gone'],
])

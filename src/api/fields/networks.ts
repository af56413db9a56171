/** The fields of `/networks` requests. */
import { fieldsUnder, type Field } from '../../shared/api-types/field.ts'

const REFUSALS = 'test/unit/api/networks.test.ts: refuses'
const PLUGINS = 'test/integration/daemon/network-plugins.test.ts: an IPAM plugin'
const IPV6 = 'test/integration/overlay/ipv6.test.ts: a bridge network with IPv6'
const CONFIGURATIONS = 'test/integration/overlay/local.test.ts: take their settings from a config-only network'

export const NETWORK_CREATE_FIELDS = fieldsUnder('', [
  ['Name', 'text', 'name of the network'],
  ['CheckDuplicate', 'flag', 'none: names are always unique, as with Docker since 1.44'],
  ['Driver', 'text', 'bridge, macvlan, ipvlan, host, null, overlay or a plugin'],
  ['Scope', 'text', 'swarm: creates the network for all nodes'],
  ['Internal', 'flag', 'no external access: no route, no masquerading'],
  ['Attachable', 'flag', 'standalone containers may join the overlay'],
  ['Ingress', 'flag', 'the network of the routing mesh'],
  ['ConfigOnly', 'flag', 'stores settings for other local networks; refused for overlays', { test: CONFIGURATIONS }],
  ['ConfigFrom', 'object', 'settings of another network', { test: CONFIGURATIONS }],
  ['ConfigFrom.Network', 'text', 'name or id of a network made with ConfigOnly', { test: CONFIGURATIONS }],
  ['IPAM', 'object', 'addresses'],
  ['IPAM.Driver', 'text', 'default or a plugin; for local networks also null', { test: PLUGINS }],
  ['IPAM.Options', 'labels', 'passed to an IPAM plugin; otherwise only stored'],
  ['IPAM.Config', 'objects', 'subnets'],
  ['IPAM.Config[].Subnet', 'text', 'range of addresses; chosen when empty'],
  ['IPAM.Config[].IPRange', 'text', 'part of the subnet from which containers get addresses'],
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

/** The settings of a container's endpoint, for connecting it and for creating it. */
export const ENDPOINT_FIELDS = fieldsUnder('', [
  ['IPAMConfig', 'object', 'requested addresses'],
  ['IPAMConfig.IPv4Address', 'text', 'address of the container'],
  ['IPAMConfig.IPv6Address', 'text', 'IPv6 address of the container', { test: IPV6 }],
  ['IPAMConfig.LinkLocalIPs', 'texts', 'stored, without effect'],
  ['Links', 'texts', '`name:alias`: further DNS names for other containers'],
  ['Aliases', 'texts', 'names in the DNS of the network'],
  ['MacAddress', 'text', 'MAC address'],
  [
    'DriverOpts',
    'labels',
    'name and sysctls of the interface',
    { test: 'test/integration/daemon/api-versions.test.ts: an endpoint' },
  ],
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
    ['EndpointConfig', 'object', 'settings of the endpoint'],
  ]),
  ...ENDPOINT_FIELDS.map((field) => ({ ...field, path: `EndpointConfig.${field.path}` })),
]

export const NETWORK_DISCONNECT_FIELDS = fieldsUnder('', [
  ['Container', 'text', 'id or name of the container'],
  [
    'Force',
    'flag',
    "also disconnects a container from the host's network, or removes the endpoint of a container that no longer exists",
  ],
])

/** The commands `essaim network …`. */
import ipaddr from 'ipaddr.js'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { CommandSpec, GroupSpec, OptionValues } from '../command.ts'
import { confirmed } from '../confirm.ts'
import { forEach } from '../each.ts'
import { inspectObjects } from '../inspect.ts'
import { labelFields } from '../output/labels.ts'
import { printListing, type Fields } from '../output/listing.ts'
import { compareNames } from '../output/name-order.ts'
import { INSPECT_FORMAT, NO_PROMPT } from '../shared-options.ts'
import { parseFilters, parsePairs } from '../values.ts'
import { LIST_OPTIONS } from './node.ts'

interface NetworkObject {
  readonly Id: string
  readonly Name: string
  readonly Driver: string
  readonly Scope: string
  readonly Created: string
  readonly Internal: boolean
  readonly EnableIPv4?: boolean
  readonly EnableIPv6: boolean
  readonly Labels: Readonly<Record<string, string>> | null
}

const path = (reference: string): string => `/networks/${encodeURIComponent(reference)}`

/**
 * Assigns each range, gateway and reserved address to the subnet that contains it. With one subnet, all belong to it.
 */
function ipamOf(options: OptionValues): Record<string, unknown> {
  const subnets = (options['subnet'] as string[] | undefined) ?? []
  const ranges = (options['ipRange'] as string[] | undefined) ?? []
  const gateways = (options['gateway'] as string[] | undefined) ?? []
  const reserved = parsePairs(options['auxAddress'] as string[] | undefined)
  if (ranges.length > subnets.length || gateways.length > subnets.length)
    throw invalidArgument('network', 'every ip-range or gateway must have a corresponding subnet')
  checkSubnets(subnets)
  const outside = (what: string, addresses: readonly string[]): void => {
    const lost = addresses.find((address) => !subnets.some((subnet) => contains(subnet, address)))
    if (lost !== undefined) throw invalidArgument('network', `no matching subnet for ${what} ${lost}`)
  }
  outside(
    'range',
    ranges.filter((address) => isIPv4(address)),
  )
  outside(
    'gateway',
    gateways.filter((address) => isIPv4(address)),
  )
  outside(
    'aux-address',
    Object.values(reserved).filter((address) => address === '' || isIPv4(address)),
  )
  const Config = subnets.map((Subnet, index) => {
    const inside = (text: string | undefined): boolean =>
      text !== undefined && (subnets.length === 1 || contains(Subnet, text))
    return {
      Subnet,
      ...given('IPRange', ranges.find(inside) ?? (subnets.length === 1 ? ranges[index] : undefined)),
      ...given('Gateway', gateways.find(inside)),
      ...(Object.keys(reserved).length > 0 && {
        AuxiliaryAddresses: Object.fromEntries(Object.entries(reserved).filter(([, address]) => inside(address))),
      }),
    }
  })
  return {
    Driver: options['ipamDriver'] ?? 'default',
    Options: parsePairs(options['ipamOpt'] as string[] | undefined),
    ...(Config.length > 0 && { Config }),
  }
}

const isIPv4 = (text: string): boolean => /^\d+\.\d+\.\d+\.\d+(\/\d+)?$/.test(text)

function checkSubnets(subnets: readonly string[]): void {
  const plain = subnets.filter(isIPv4)
  const clash = plain.some((one, index) =>
    plain.some((other, at) => at !== index && (contains(one, other) || contains(other, one))),
  )
  if (clash) throw invalidArgument('network', 'multiple overlapping subnet configuration is not supported')
}

const given = (key: string, value: string | undefined): Record<string, string> =>
  value === undefined ? {} : { [key]: value }

/** Returns whether a subnet contains an address or the start of a range. */
function contains(subnet: string, address: string): boolean {
  const [bare = ''] = address.split('/')
  if (!ipaddr.isValidCIDR(subnet) || !ipaddr.isValid(bare)) return false
  const range = ipaddr.parseCIDR(subnet)
  const member = ipaddr.parse(bare)
  return member.kind() === range[0].kind() && member.match(range)
}

const create: CommandSpec = {
  name: 'create',
  arguments: '<network>',
  help: 'Create a network',
  options: [
    { flags: '--attachable', help: 'Enable manual container attachment' },
    { flags: '--aux-address <map>', list: true, help: 'Auxiliary IPv4 or IPv6 addresses used by Network driver' },
    { flags: '--config-from <network>', help: 'The network from which to copy the configuration' },
    { flags: '--config-only', help: 'Create a configuration only network' },
    { flags: '-d, --driver <string>', help: 'Driver to manage the Network', default: 'bridge' },
    { flags: '--gateway <strings>', list: true, help: 'IPv4 or IPv6 Gateway for the master subnet' },
    { flags: '--ingress', help: 'Create swarm routing-mesh network' },
    { flags: '--internal', help: 'Restrict external access to the network' },
    { flags: '--ip-range <strings>', list: true, help: 'Allocate container ip from a sub-range' },
    { flags: '--ipam-driver <string>', help: 'IP Address Management Driver' },
    { flags: '--ipam-opt <map>', list: true, help: 'Set IPAM driver specific options' },
    { flags: '--ipv4 [bool]', bool: true, default: true, help: 'Enable or disable IPv4 address assignment' },
    { flags: '--ipv6', help: 'Enable IPv6 address assignment' },
    { flags: '--label <list>', list: true, help: 'Set metadata on a network' },
    { flags: '-o, --opt <map>', list: true, help: 'Set driver specific options' },
    { flags: '--scope <string>', help: "Control the network's scope" },
    { flags: '--subnet <strings>', list: true, help: 'Subnet in CIDR format that represents a network segment' },
  ],
  async run(cli, [name = ''], options) {
    const from = options['configFrom'] as string | undefined
    const { Id, Warning } = await cli.client().call('POST /networks/create', {
      body: {
        Name: name,
        Driver: options['driver'],
        Options: parsePairs(options['opt'] as string[] | undefined),
        IPAM: ipamOf(options),
        Internal: options['internal'] === true,
        ...(options['ipv4'] === false && { EnableIPv4: false }),
        // Without the option, the daemon's default applies.
        ...(options['ipv6'] === true && { EnableIPv6: true }),
        Attachable: options['attachable'] === true,
        Ingress: options['ingress'] === true,
        Scope: (options['scope'] as string | undefined) ?? '',
        ConfigOnly: options['configOnly'] === true,
        ...(from !== undefined && { ConfigFrom: { Network: from } }),
        Labels: parsePairs(options['label'] as string[] | undefined),
      },
    })
    if (Warning !== undefined && Warning !== '') cli.stderr.write(`WARNING: ${Warning}\n`)
    cli.stdout.write(`${Id}\n`)
    return 0
  },
}

const ls: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  help: 'List networks',
  configuredFormat: 'networksFormat',
  options: [...LIST_OPTIONS, { flags: '--no-trunc', help: 'Do not truncate the output' }],
  async run(cli, _args, options) {
    const networks = await cli.client().call('GET /networks', {
      query: { filters: parseFilters(options['filter'] as string[] | undefined) },
    })
    networks.sort((a, b) => compareNames(a.Name, b.Name))
    const cut = (id: string): string => (options['trunc'] === false ? id : id.slice(0, 12))
    const fields: Fields<NetworkObject> = {
      ID: ['NETWORK ID', ({ Id }) => cut(Id)],
      Name: ['NAME', ({ Name }) => Name],
      Driver: ['DRIVER', ({ Driver }) => Driver],
      Scope: ['SCOPE', ({ Scope }) => Scope],
      IPv4: ['IPV4', ({ EnableIPv4 }) => String(EnableIPv4 ?? true)],
      IPv6: ['IPV6', ({ EnableIPv6 }) => String(EnableIPv6)],
      Internal: ['INTERNAL', ({ Internal }) => String(Internal)],
      CreatedAt: ['CREATED AT', ({ Created }) => Created.replace('T', ' ').replace(/Z$/, ' +0000 UTC')],
      ...labelFields(({ Labels }) => Labels),
    }
    return printListing(cli, options, networks, {
      fields,
      columns: '{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}',
      quiet: ({ Id }) => cut(Id),
    })
  },
}

const inspect: CommandSpec = {
  name: 'inspect',
  arguments: '<network...>',
  help: 'Display detailed information on one or more networks',
  options: [INSPECT_FORMAT, { flags: '-v, --verbose', help: 'Verbose output for diagnostics' }],
  run: (cli, args, options) =>
    inspectObjects(cli, args, {
      get: (reference) =>
        cli
          .client()
          .call('GET /networks/{id}', { params: { id: reference }, query: { verbose: options['verbose'] === true } }),
      format: options['format'] as string | undefined,
    }),
}

const rm: CommandSpec = {
  name: 'rm',
  aliases: ['remove'],
  arguments: '<network...>',
  help: 'Remove one or more networks',
  usage: 'NETWORK [NETWORK...]',
  optionsShown: false,
  options: [{ flags: '-f, --force', help: 'Do not error if the network does not exist' }],
  run: (cli, args, options) =>
    forEach(cli, args, async (reference) => {
      try {
        await cli.client().json('DELETE', path(reference))
        cli.stdout.write(`${reference}\n`)
      } catch (error) {
        if (options['force'] !== true || (error as { class?: string }).class !== 'not-found') throw error
      }
    }),
}

const connect: CommandSpec = {
  name: 'connect',
  arguments: '<network> <container>',
  help: 'Connect a container to a network',
  options: [
    { flags: '--alias <strings>', list: true, help: 'Add network-scoped alias for the container' },
    { flags: '--driver-opt <strings>', list: true, help: 'driver options for the network' },
    { flags: '--gw-priority <int>', help: 'Highest gw-priority provides the default gateway' },
    { flags: '--ip <string>', help: 'IPv4 address (e.g., "172.30.100.104")' },
    { flags: '--ip6 <string>', help: 'IPv6 address (e.g., "2001:db8::33")' },
    { flags: '--link <list>', list: true, help: 'Add link to another container' },
    { flags: '--link-local-ip <strings>', list: true, help: 'Add a link-local address for the container' },
  ],
  async run(cli, [network = '', container = ''], options) {
    await cli.client().json('POST', `${path(network)}/connect`, {
      body: {
        Container: container,
        EndpointConfig: {
          IPAMConfig: {
            ...given('IPv4Address', options['ip'] as string | undefined),
            ...given('IPv6Address', options['ip6'] as string | undefined),
            ...(options['linkLocalIp'] !== undefined && { LinkLocalIPs: options['linkLocalIp'] }),
          },
          Links: options['link'] ?? null,
          Aliases: options['alias'] ?? null,
          DriverOpts: parsePairs(options['driverOpt'] as string[] | undefined),
          ...(options['gwPriority'] !== undefined && { GwPriority: Number(options['gwPriority']) }),
        },
      },
    })
    return 0
  },
}

const disconnect: CommandSpec = {
  name: 'disconnect',
  arguments: '<network> <container>',
  help: 'Disconnect a container from a network',
  options: [{ flags: '-f, --force', help: 'Force the container to disconnect from a network' }],
  async run(cli, [network = '', container = ''], options) {
    await cli
      .client()
      .json('POST', `${path(network)}/disconnect`, { body: { Container: container, Force: options['force'] === true } })
    return 0
  },
}

const prune: CommandSpec = {
  name: 'prune',
  help: 'Remove all unused networks',
  options: [
    { flags: '--filter <filter>', list: true, help: 'Provide filter values (e.g. "until=<timestamp>")' },
    NO_PROMPT,
  ],
  async run(cli, _args, options) {
    if (
      options['force'] !== true &&
      !(await confirmed(
        cli,
        'WARNING! This will remove all custom networks not used by at least one container.\nAre you sure you want to continue?',
      ))
    )
      return 0
    const { NetworksDeleted } = await cli.client().call('POST /networks/prune', {
      query: { filters: parseFilters(options['filter'] as string[] | undefined) },
    })
    if ((NetworksDeleted ?? []).length > 0)
      cli.stdout.write(`Deleted Networks:\n${(NetworksDeleted ?? []).join('\n')}\n\n`)
    return 0
  },
}

const network: GroupSpec = {
  name: 'network',
  help: 'Manage networks',
  commands: [connect, create, disconnect, inspect, ls, prune, rm],
}

export default [network]

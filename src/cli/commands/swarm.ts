/** The commands `essaim swarm …`. */
import { failedPrecondition, invalidArgument } from '../../base/errors.ts'
import { restore, snapshot } from '../swarm-backup.ts'
import { ca } from '../swarm-ca.ts'
import { specWithFlags, type SwarmObject, type SwarmSpecObject } from '../swarm-spec.ts'
import type { CommandSpec, GroupSpec, OptionSpec, OptionValues, Cli } from '../command.ts'

interface Info {
  readonly Swarm: {
    readonly NodeID: string
    readonly NodeAddr: string
    readonly RemoteManagers: readonly { readonly NodeID: string; readonly Addr: string }[] | null
  }
}

/** Flags for the cluster's settings, which init, update and ca share. */
const SPEC_OPTIONS: readonly OptionSpec[] = [
  {
    flags: '--autolock [bool]',
    bool: true,
    help: 'Enable manager autolocking (requiring an unlock key to start a stopped manager)',
  },
  { flags: '--task-history-limit <int>', help: 'Task history retention limit (default 5)' },
  { flags: '--dispatcher-heartbeat <duration>', help: 'Dispatcher heartbeat period (ns|us|ms|s|m|h)' },
  {
    flags: '--cert-expiry <duration>',
    help: 'Validity period for node certificates (ns|us|ms|s|m|h) (default 2160h0m0s)',
  },
  {
    flags: '--external-ca <external-ca>',
    list: true,
    help: 'Specifications of one or more certificate signing endpoints',
  },
  { flags: '--snapshot-interval <uint>', help: 'Number of log entries between Raft snapshots (default 10000)' },
  { flags: '--max-snapshots <uint>', help: 'Number of additional Raft snapshots to retain' },
]

const ADDRESS_OPTIONS: readonly OptionSpec[] = [
  { flags: '--advertise-addr <address>', help: 'Advertised address (format: "<ip|interface>[:port]")' },
  {
    flags: '--data-path-addr <address>',
    help: 'Address or interface to use for data path traffic (format: "<ip|interface>")',
  },
  {
    flags: '--listen-addr <address>',
    help: 'Listen address (format: "<ip|interface>[:port]")',
    default: '0.0.0.0:2377',
  },
  {
    flags: '--availability <state>',
    help: 'Availability of the node ("active", "pause", "drain")',
    choices: ['active', 'pause', 'drain'],
    default: 'active',
  },
]

const EMPTY_SPEC: SwarmSpecObject = { Orchestration: {}, Raft: {}, Dispatcher: {}, CAConfig: {}, EncryptionConfig: {} }

async function joinHint(cli: Cli, role: 'worker' | 'manager'): Promise<string> {
  const client = cli.client()
  const [swarm, info] = await Promise.all([
    client.json<SwarmObject>('GET', '/swarm'),
    client.json<Info>('GET', '/info'),
  ])
  const address = info.Swarm.RemoteManagers?.find(({ NodeID }) => NodeID === info.Swarm.NodeID)?.Addr ?? ''
  const token = role === 'worker' ? swarm.JoinTokens.Worker : swarm.JoinTokens.Manager
  return `To add a ${role} to this swarm, run the following command:\n\n    essaim swarm join --token ${token} ${address}\n\n`
}

async function unlockKeyHint(cli: Cli): Promise<string> {
  const { UnlockKey } = await cli.client().json<{ UnlockKey: string }>('GET', '/swarm/unlockkey')
  return (
    'To unlock a swarm manager after it restarts, run the `essaim swarm unlock`\ncommand and provide the following key:\n\n' +
    `    ${UnlockKey}\n\nPlease remember to store this key in a password manager, since without it you\nwill not be able to restart the manager.\n`
  )
}

function checkAvailability({ availability }: OptionValues): void {
  if (!['active', 'pause', 'drain'].includes(String(availability).toLowerCase()))
    throw invalidArgument(
      'flag',
      `invalid availability ${JSON.stringify(availability)}, only active, pause and drain are supported`,
    )
}

const init: CommandSpec = {
  name: 'init',
  help: 'Initialize a swarm',
  options: [
    ...ADDRESS_OPTIONS,
    ...SPEC_OPTIONS,
    {
      flags: '--data-path-port <port>',
      help: 'Port number to use for data path traffic (1024 - 49151); 4789 if unset or 0',
    },
    { flags: '--default-addr-pool <subnet>', list: true, help: 'Default address pool in CIDR format' },
    { flags: '--default-addr-pool-mask-length <int>', help: 'Default address pool subnet mask length', default: '24' },
    { flags: '--force-new-cluster', help: 'Force create a new cluster from current state' },
  ],
  async run(cli, _args, options) {
    checkAvailability(options)
    const client = cli.client()
    const nodeId = await client.json<string>('POST', '/swarm/init', {
      body: {
        ListenAddr: options['listenAddr'],
        AdvertiseAddr: options['advertiseAddr'] ?? '',
        DataPathAddr: options['dataPathAddr'] ?? '',
        DataPathPort: Number(options['dataPathPort'] ?? 0),
        DefaultAddrPool: options['defaultAddrPool'] ?? null,
        SubnetSize: Number(options['defaultAddrPoolMaskLength']),
        ForceNewCluster: options['forceNewCluster'] === true,
        AutoLockManagers: options['autolock'] === true,
        ...(options['availability'] !== 'active' && { Availability: options['availability'] }),
        Spec: specWithFlags(EMPTY_SPEC, options),
      },
    })
    cli.stdout.write(`Swarm initialized: current node (${nodeId}) is now a manager.\n\n`)
    cli.stdout.write(await joinHint(cli, 'worker'))
    cli.stdout.write(
      "To add a manager to this swarm, run 'essaim swarm join-token manager' and follow the instructions.\n\n",
    )
    if (options['autolock'] === true) cli.stdout.write(await unlockKeyHint(cli))
    return 0
  },
}

const join: CommandSpec = {
  name: 'join',
  arguments: '<address>',
  usage: 'HOST:PORT',
  help: 'Join a swarm as a node and/or manager',
  options: [...ADDRESS_OPTIONS, { flags: '--token <token>', help: 'Token for entry into the swarm' }],
  async run(cli, args, options) {
    checkAvailability(options)
    const client = cli.client()
    await client.json('POST', '/swarm/join', {
      body: {
        ListenAddr: options['listenAddr'],
        AdvertiseAddr: options['advertiseAddr'] ?? '',
        DataPathAddr: options['dataPathAddr'] ?? '',
        RemoteAddrs: [args[0]],
        JoinToken: options['token'] ?? '',
        ...(options['availability'] !== 'active' && { Availability: options['availability'] }),
      },
    })
    const info = await client.json<{ Swarm: { ControlAvailable: boolean } }>('GET', '/info')
    cli.stdout.write(`This node joined a swarm as a ${info.Swarm.ControlAvailable ? 'manager' : 'worker'}.\n`)
    return 0
  },
}

const joinToken: CommandSpec = {
  name: 'join-token',
  arguments: '<role>',
  usage: '(worker|manager)',
  help: 'Manage join tokens',
  options: [
    { flags: '-q, --quiet', help: 'Only display token' },
    { flags: '--rotate', help: 'Rotate join token' },
  ],
  async run(cli, args, options) {
    const client = cli.client()
    const [role] = args
    if (role !== 'worker' && role !== 'manager') throw invalidArgument('role', `unknown role ${role ?? ''}`)
    if (options['rotate'] === true) {
      const swarm = await client.json<SwarmObject>('GET', '/swarm')
      const rotate = role === 'worker' ? { rotateWorkerToken: true } : { rotateManagerToken: true }
      await client.json('POST', '/swarm/update', {
        query: { version: swarm.Version.Index, ...rotate },
        body: swarm.Spec,
      })
      if (options['quiet'] !== true) cli.stdout.write(`Successfully rotated ${role} join token.\n\n`)
    }
    if (options['quiet'] === true) {
      const { JoinTokens } = await client.json<SwarmObject>('GET', '/swarm')
      cli.stdout.write(`${role === 'worker' ? JoinTokens.Worker : JoinTokens.Manager}\n`)
      return 0
    }
    cli.stdout.write(await joinHint(cli, role))
    return 0
  },
}

const leave: CommandSpec = {
  name: 'leave',
  help: 'Leave the swarm',
  options: [{ flags: '-f, --force', help: 'Force this node to leave the swarm, ignoring warnings' }],
  async run(cli, _args, options) {
    await cli.client().json('POST', '/swarm/leave', { query: { force: options['force'] === true } })
    cli.stdout.write('Node left the swarm.\n')
    return 0
  },
}

const update: CommandSpec = {
  name: 'update',
  help: 'Update the swarm',
  options: SPEC_OPTIONS,
  needsFlags: true,
  async run(cli, _args, options) {
    const client = cli.client()
    const swarm = await client.json<SwarmObject>('GET', '/swarm')
    const locked = swarm.Spec.EncryptionConfig.AutoLockManagers === true
    await client.json('POST', '/swarm/update', {
      query: { version: swarm.Version.Index },
      body: specWithFlags(swarm.Spec, options),
    })
    cli.stdout.write('Swarm updated.\n')
    if (options['autolock'] === true && !locked) cli.stdout.write(await unlockKeyHint(cli))
    return 0
  },
}

const unlockKey: CommandSpec = {
  name: 'unlock-key',
  help: 'Manage the unlock key',
  options: [
    { flags: '-q, --quiet', help: 'Only display token' },
    { flags: '--rotate', help: 'Rotate unlock key' },
  ],
  async run(cli, _args, options) {
    const client = cli.client()
    if (options['rotate'] === true) {
      const swarm = await client.json<SwarmObject>('GET', '/swarm')
      if (swarm.Spec.EncryptionConfig.AutoLockManagers !== true)
        throw invalidArgument('autolock', 'cannot rotate because autolock is not turned on')
      await client.json('POST', '/swarm/update', {
        query: { version: swarm.Version.Index, rotateManagerUnlockKey: true },
        body: swarm.Spec,
      })
      if (options['quiet'] !== true) cli.stdout.write('Successfully rotated manager unlock key.\n\n')
    }
    const { UnlockKey } = await client.json<{ UnlockKey: string }>('GET', '/swarm/unlockkey')
    if (UnlockKey === '') throw invalidArgument('autolock', 'no unlock key is set')
    cli.stdout.write(options['quiet'] === true ? `${UnlockKey}\n` : await unlockKeyHint(cli))
    return 0
  },
}

const unlock: CommandSpec = {
  name: 'unlock',
  help: 'Unlock swarm',
  async run(cli) {
    const {
      Swarm: { LocalNodeState },
    } = await cli.client().json<{ Swarm: { LocalNodeState: string } }>('GET', '/info')
    if (LocalNodeState === 'inactive') throw failedPrecondition('swarm', 'Error: This node is not part of a swarm')
    if (LocalNodeState !== 'locked') throw failedPrecondition('swarm', 'Error: swarm is not locked')
    if (cli.stdin.isTTY) cli.stdout.write('Please enter unlock key: ')
    let text = ''
    for await (const chunk of cli.stdin as AsyncIterable<Buffer>) {
      text += chunk.toString()
      if (text.includes('\n')) break
    }
    await cli.client().json('POST', '/swarm/unlock', { body: { UnlockKey: text.trim() } })
    return 0
  },
}

const swarm: GroupSpec = {
  name: 'swarm',
  help: 'Manage Swarm',
  commands: [ca, init, join, joinToken, leave, restore, snapshot, unlock, unlockKey, update],
}

export default [swarm]

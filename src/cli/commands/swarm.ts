/** The commands `essaim swarm …`. */
import { text } from 'node:stream/consumers'
import { failedPrecondition, invalidArgument } from '../../shared/base/errors.ts'
import { restore, snapshot } from '../swarm-backup.ts'
import { ca } from '../swarm-ca.ts'
import {
  ADDRESS_OPTIONS,
  checkAvailability,
  initSwarm,
  joinSwarm,
  PACKAGE_OPTIONS,
  printAddressWarnings,
} from '../swarm-spec.ts'
import { specWithFlags, unlockKeyHint } from '../swarm-spec.ts'
import type { CommandSpec, GroupSpec, OptionSpec, Cli } from '../command.ts'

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

async function joinHint(cli: Cli, role: 'worker' | 'manager'): Promise<string> {
  const client = cli.client()
  const [swarm, info] = await Promise.all([client.call('GET /swarm'), client.call('GET /info')])
  const address = info.Swarm.RemoteManagers?.find(({ NodeID }) => NodeID === info.Swarm.NodeID)?.Addr ?? ''
  const token = role === 'worker' ? swarm.JoinTokens.Worker : swarm.JoinTokens.Manager
  return `To add a ${role} to this swarm, run the following command:\n\n    essaim swarm join --token ${token} ${address}\n\n`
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
    {
      flags: '--encrypt',
      bool: true,
      help: 'Encrypt all overlay networks; the default if the kernel has WireGuard, except on a VPN (Essaim only)',
    },
    {
      flags: '--ssh <user@host>',
      help: 'Install Essaim on this machine, create the swarm there, and a context here (Essaim only)',
    },
    { flags: '--context-name <string>', help: 'With --ssh: name of the new context (Essaim only)' },
    ...PACKAGE_OPTIONS,
  ],
  async run(cli, _args, options) {
    checkAvailability(options)
    if (typeof options['ssh'] === 'string')
      return (await import('../machines/setup.ts')).initOverSsh(cli, options['ssh'], options)
    if (['contextName', 'package', 'repository', 'key'].some((name) => options[name] !== undefined))
      throw invalidArgument('flag', '--context-name, --package, --repository and --key need --ssh')
    const client = cli.client()
    const nodeId = await initSwarm(client, options)
    cli.stdout.write(`Swarm initialized: current node (${nodeId}) is now a manager.\n\n`)
    cli.stdout.write(await joinHint(cli, 'worker'))
    cli.stdout.write(
      "To add a manager to this swarm, run 'essaim swarm join-token manager' and follow the instructions.\n\n",
    )
    if (options['autolock'] === true) cli.stdout.write(await unlockKeyHint(client))
    printAddressWarnings(cli, (await client.call('GET /info')).Swarm)
    return 0
  },
}

const join: CommandSpec = {
  name: 'join',
  arguments: '<address>',
  usage: 'HOST:PORT',
  help: 'Join a swarm as a node and/or manager',
  options: [
    ...ADDRESS_OPTIONS,
    { flags: '--token <token>', help: 'Token for entry into the swarm ("-" reads it from STDIN)' },
  ],
  async run(cli, args, options) {
    checkAvailability(options)
    const client = cli.client()
    const token = options['token'] === '-' ? (await text(cli.stdin)).trim() : String(options['token'] ?? '')
    await joinSwarm(client, args, token, options)
    const info = await client.call('GET /info')
    cli.stdout.write(`This node joined a swarm as a ${info.Swarm.ControlAvailable ? 'manager' : 'worker'}.\n`)
    printAddressWarnings(cli, info.Swarm)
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
      const swarm = await client.call('GET /swarm')
      const rotate = role === 'worker' ? { rotateWorkerToken: true } : { rotateManagerToken: true }
      await client.json('POST', '/swarm/update', {
        query: { version: swarm.Version.Index, ...rotate },
        body: swarm.Spec,
      })
      if (options['quiet'] !== true) cli.stdout.write(`Successfully rotated ${role} join token.\n\n`)
    }
    if (options['quiet'] === true) {
      const { JoinTokens } = await client.call('GET /swarm')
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

/** Docker ignores these fields, so the command reads them back. */
const OWN_SWITCHES = [
  { flag: '--image-check', option: 'imageCheck', field: 'NoImageCheck' },
  { flag: '--pressure-relief', option: 'pressureRelief', field: 'NoPressureRelief' },
] as const

const update: CommandSpec = {
  name: 'update',
  help: 'Update the swarm',
  options: [
    ...SPEC_OPTIONS,
    {
      flags: '--image-check [bool]',
      bool: true,
      help: 'Ask registries once a day for newer images of stacks (default true; Essaim only)',
    },
    {
      flags: '--pressure-relief [bool]',
      bool: true,
      help: 'Move tasks or kill processes when a node is short of memory (default true; Essaim only)',
    },
  ],
  needsFlags: true,
  async run(cli, _args, options) {
    const client = cli.client()
    const swarm = await client.call('GET /swarm')
    const locked = swarm.Spec.EncryptionConfig.AutoLockManagers === true
    await client.json('POST', '/swarm/update', {
      query: { version: swarm.Version.Index },
      body: specWithFlags(swarm.Spec, options),
    })
    for (const { flag, field } of OWN_SWITCHES.filter(({ option }) => options[option] === false))
      if ((await client.call('GET /swarm')).Spec.Orchestration[field] !== true)
        throw invalidArgument('flag', `${flag} was not applied, because a manager does not know it`)
    cli.stdout.write('Swarm updated.\n')
    if (options['autolock'] === true && !locked) cli.stdout.write(await unlockKeyHint(client))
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
      const swarm = await client.call('GET /swarm')
      if (swarm.Spec.EncryptionConfig.AutoLockManagers !== true)
        throw invalidArgument('autolock', 'cannot rotate because autolock is not turned on')
      await client.json('POST', '/swarm/update', {
        query: { version: swarm.Version.Index, rotateManagerUnlockKey: true },
        body: swarm.Spec,
      })
      if (options['quiet'] !== true) cli.stdout.write('Successfully rotated manager unlock key.\n\n')
    }
    const { UnlockKey } = await client.call('GET /swarm/unlockkey')
    if (UnlockKey === '') throw invalidArgument('autolock', 'no unlock key is set')
    cli.stdout.write(options['quiet'] === true ? `${UnlockKey}\n` : await unlockKeyHint(client))
    return 0
  },
}

const unlock: CommandSpec = {
  name: 'unlock',
  help: 'Unlock swarm',
  async run(cli) {
    const {
      Swarm: { LocalNodeState },
    } = await cli.client().call('GET /info')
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

const upgrade: CommandSpec = {
  name: 'upgrade',
  help: 'Upgrade Essaim on all nodes, one at a time (Essaim only)',
  options: [
    ...PACKAGE_OPTIONS,
    { flags: '-d, --detach', help: 'Exit immediately instead of showing the progress' },
    { flags: '--finish', help: 'End a trial, and keep the new version' },
    { flags: '--timeout <duration>', help: 'Time after which a node that is not healthy rolls back (default 5m)' },
    { flags: '--trial', help: 'Keep the way back open until --finish' },
    { flags: '--undo', help: 'Return all nodes to their old packages, during an upgrade or a trial' },
    { flags: '--version <string>', help: 'Version in the repository (default: the newest)' },
  ],
  run: async (cli, _args, options) => (await import('../machines/maintenance.ts')).upgrade(cli, options),
}

const FILE_OPTIONS: readonly OptionSpec[] = [
  { flags: '-f, --file <file>', help: 'Cluster file, or "-" for STDIN' },
  { flags: '--prune', help: "Remove the users, grants, labels and other entries that the file's sections lack" },
]

const loadFileCommands = () => import('../cluster-file/commands.ts')

const exportFile: CommandSpec = {
  name: 'export',
  help: "Print the cluster's settings as a file without secrets (Essaim only)",
  run: async (cli) => (await loadFileCommands()).exportCluster(cli),
}

const diff: CommandSpec = {
  name: 'diff',
  help: 'Show what "swarm apply" would change (Essaim only)',
  options: [...FILE_OPTIONS, { flags: '--exit-code', help: 'Exit with status 2 if something would change' }],
  run: async (cli, _args, options) => (await loadFileCommands()).diffCluster(cli, options),
}

const apply: CommandSpec = {
  name: 'apply',
  help: 'Give the cluster the settings of a file (Essaim only)',
  options: [...FILE_OPTIONS, { flags: '-y, --yes', help: 'Do not ask, even if tasks stop or users lose access' }],
  run: async (cli, _args, options) => (await loadFileCommands()).applyCluster(cli, options),
}

const swarm: GroupSpec = {
  name: 'swarm',
  help: 'Manage Swarm',
  commands: [
    apply,
    ca,
    diff,
    exportFile,
    init,
    join,
    joinToken,
    leave,
    restore,
    snapshot,
    unlock,
    unlockKey,
    update,
    upgrade,
  ],
}

export default [swarm]

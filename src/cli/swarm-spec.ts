/** The flags with which commands create, join and change a swarm, and the requests that follow from them. */
import type { SwarmInfo } from '../shared/api-types/system.ts'
import { failedPrecondition, invalidArgument, messageOf, systemErrorCode } from '../shared/base/errors.ts'
import type { EngineClient } from './client.ts'
import type { Cli, OptionSpec, OptionValues } from './command.ts'
import type { SwarmSpecObject } from './swarm-types.ts'
import { readTextFile } from './text-files.ts'
import { parseDuration } from './values.ts'

export const ADDRESS_OPTIONS: readonly OptionSpec[] = [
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

export const PACKAGE_OPTIONS: readonly OptionSpec[] = [
  { flags: '--key <file>', help: 'Key of the repository, instead of URL/essaim.asc (Essaim only)' },
  { flags: '--package <file>', list: true, help: 'Debian package of Essaim, one for each architecture (Essaim only)' },
  { flags: '--repository <url>', help: 'Signed apt repository with the packages of Essaim (Essaim only)' },
]

export const EMPTY_SPEC: SwarmSpecObject = {
  Orchestration: {},
  Raft: {},
  Dispatcher: {},
  CAConfig: {},
  EncryptionConfig: {},
}

/** @throws invalid-argument `flag` unless the value is active, pause or drain */
export function checkAvailability({ availability }: OptionValues): void {
  if (!['active', 'pause', 'drain'].includes(String(availability).toLowerCase()))
    throw invalidArgument(
      'flag',
      `invalid availability ${JSON.stringify(availability)}, only active, pause and drain are supported`,
    )
}

const addressFields = (options: OptionValues): object => ({
  ListenAddr: options['listenAddr'],
  AdvertiseAddr: options['advertiseAddr'] ?? '',
  DataPathAddr: options['dataPathAddr'] ?? '',
  ...(options['availability'] !== 'active' && { Availability: options['availability'] }),
})

/**
 * Returns the node's id.
 *
 * @throws invalid-argument `flag` for `--encrypt` with `--force-new-cluster`
 * @throws failed-precondition `not-encrypted` if the engine ignored `--encrypt`
 */
export async function initSwarm(
  client: EngineClient,
  options: OptionValues,
  Repository?: SwarmSpecObject['Repository'],
): Promise<string> {
  const encrypt = options['encrypt'] === true
  if (encrypt && options['forceNewCluster'] === true)
    throw invalidArgument('flag', '--encrypt works only for a new swarm')
  const spec = {
    ...EMPTY_SPEC,
    ...(options['encrypt'] !== undefined && { EncryptionConfig: { EncryptOverlays: encrypt } }),
    ...(Repository && { Repository }),
  }
  const body = {
    ...addressFields(options),
    DataPathPort: Number(options['dataPathPort'] ?? 0),
    DefaultAddrPool: options['defaultAddrPool'] ?? null,
    SubnetSize: Number(options['defaultAddrPoolMaskLength']),
    ForceNewCluster: options['forceNewCluster'] === true,
    AutoLockManagers: options['autolock'] === true,
    Spec: specWithFlags(spec, options),
  }
  const nodeId = await client.call('POST /swarm/init', { body })
  // Docker ignores the field.
  if (encrypt && (await client.call('GET /swarm')).Spec.EncryptionConfig.EncryptOverlays !== true)
    throw failedPrecondition(
      'not-encrypted',
      'the swarm was created without encryption, because the engine does not know --encrypt',
    )
  return nodeId
}

export async function joinSwarm(
  client: EngineClient,
  RemoteAddrs: readonly string[],
  JoinToken: string,
  options: OptionValues,
): Promise<void> {
  await client.json('POST', '/swarm/join', { body: { ...addressFields(options), RemoteAddrs, JoinToken } })
}

/** Prints what the node finds doubtful about the addresses with which it has created or joined a swarm. */
export function printAddressWarnings(cli: Cli, { Warnings = [] }: SwarmInfo): void {
  for (const warning of Warnings) cli.stderr.write(`${warning}\n`)
}

export async function unlockKeyHint(client: EngineClient): Promise<string> {
  const { UnlockKey } = await client.call('GET /swarm/unlockkey')
  return (
    'To unlock a swarm manager after it restarts, run the `essaim swarm unlock`\ncommand and provide the following key:\n\n' +
    `    ${UnlockKey}\n\nPlease remember to store this key in a password manager, since without it you\nwill not be able to restart the manager.\n`
  )
}

/** Returns the spec with the changes that the flags request. */
export function specWithFlags(spec: SwarmSpecObject, options: OptionValues): SwarmSpecObject {
  // `parseFlags` has checked the numbers.
  const integer = (name: string): number | undefined => (name in options ? Number(options[name]) : undefined)
  const duration = (name: string, flag: string): number | undefined =>
    typeof options[name] === 'string' ? parseDuration(flag, options[name]) : undefined
  const history = integer('taskHistoryLimit')
  const heartbeat = duration('dispatcherHeartbeat', 'dispatcher-heartbeat')
  const expiry = duration('certExpiry', 'cert-expiry')
  const interval = integer('snapshotInterval')
  const keep = integer('maxSnapshots')
  const external = options['externalCa'] as readonly string[] | undefined
  return {
    ...spec,
    Orchestration: {
      ...spec.Orchestration,
      ...(history !== undefined && { TaskHistoryRetentionLimit: history }),
      ...(options['pressureRelief'] !== undefined && { NoPressureRelief: options['pressureRelief'] === false }),
      ...(options['imageCheck'] !== undefined && { NoImageCheck: options['imageCheck'] === false }),
    },
    Dispatcher: heartbeat === undefined ? spec.Dispatcher : { ...spec.Dispatcher, HeartbeatPeriod: heartbeat },
    Raft: {
      ...spec.Raft,
      ...(interval !== undefined && { SnapshotInterval: interval }),
      ...(keep !== undefined && { KeepOldSnapshots: keep }),
    },
    CAConfig: {
      ...spec.CAConfig,
      ...(expiry !== undefined && { NodeCertExpiry: expiry }),
      ...(external !== undefined && { ExternalCAs: external.map(parseExternalCa) }),
    },
    EncryptionConfig:
      options['autolock'] === undefined
        ? spec.EncryptionConfig
        : { ...spec.EncryptionConfig, AutoLockManagers: options['autolock'] === true },
  }
}

function parseExternalCa(text: string): Record<string, unknown> {
  const fields = Object.fromEntries(text.split(',').map((pair) => pair.split(/=(.*)/s).slice(0, 2) as [string, string]))
  if (fields['url'] === undefined || fields['protocol'] === undefined)
    throw invalidArgument(
      'flag-value',
      `invalid argument "${text}" for "--external-ca" flag: the external-ca option needs a protocol= and a url=`,
    )
  const { url, protocol, cacert, ...options } = fields
  return { Protocol: protocol, URL: url, ...(cacert !== undefined && { CACert: pemFile(cacert) }), Options: options }
}

/**
 * Returns the content of a file that a flag names.
 *
 * @throws invalid-argument `flag` if the file cannot be read
 */
export function pemFile(file: string): string {
  try {
    return readTextFile(file)
  } catch (error) {
    throw invalidArgument(
      'flag',
      `open ${file}: ${systemErrorCode(error) === 'ENOENT' ? 'no such file or directory' : messageOf(error)}`,
    )
  }
}

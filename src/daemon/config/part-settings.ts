/** Converts the daemon's configuration into the options of its parts. */
import { readFileSync } from 'node:fs'
import { failedPrecondition, invalidArgument, messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { runProgramSync } from '../../shared/base/program.ts'
import { readTextIfPresent } from '../../shared/base/read-state.ts'
import type { EngineOptions } from '../../engine/index.ts'
import type { NetworkPlaneOptions } from '../../overlay/index.ts'
import { DEFAULT_REGISTRY_OPTIONS, type RegistryOptions } from '../../runtime/registry/endpoints.ts'
import { decodeText } from '../../shared/base/text.ts'
import { listCodePaths } from './code-paths.ts'
import type { Configuration } from './configuration.ts'
import { accountOf, DEFAULT_ACCOUNT, freeRange, subordinateIds, type IdRanges } from '../../runtime/userns/index.ts'

/** @throws invalid-argument `configuration` */
export function checkDefaultRuntime(configuration: Configuration, runtimes: ReadonlyMap<string, unknown>): void {
  if (!runtimes.has(configuration.defaultRuntime)) {
    throw invalidArgument(
      'configuration',
      `specified default runtime '${configuration.defaultRuntime}' does not exist (known: ${[...runtimes.keys()].join(', ')})`,
      { hint: 'install it, or choose another with --default-runtime' },
    )
  }
}

export function registryOptions(live: { readonly configuration: Configuration }): RegistryOptions {
  const { downloads } = live.configuration
  return {
    ...DEFAULT_REGISTRY_OPTIONS,
    maxConcurrentDownloads: downloads.concurrent,
    maxConcurrentUploads: downloads.uploads,
    downloadAttempts: downloads.attempts,
    get insecure() {
      return live.configuration.insecureRegistries
    },
    get mirrors() {
      return live.configuration.registryMirrors
    },
  }
}

export function networkSettings(configuration: Configuration): Partial<NetworkPlaneOptions> {
  const { bridge, mtu, directRouting, dns } = configuration
  return {
    bridge,
    directRouting,
    filtersPorts: configuration.filtersPorts,
    antiSpoofing: configuration.antiSpoofing,
    ...(mtu !== 0 && { mtu }),
    defaultHostAddress: configuration.hostAddress,
    defaultPools: configuration.addressPools,
    ...(dns.servers.length > 0 && { dnsServers: dns.servers }),
    ...(dns.search.length > 0 && { dnsSearch: dns.search }),
    ...(dns.options.length > 0 && { dnsOptions: dns.options }),
  }
}

/** @throws invalid-argument `configuration` */
export function engineSettings(configuration: Configuration): Partial<EngineOptions> {
  return {
    defaultUlimits: configuration.ulimits.map(({ name, soft, hard }) => ({ Name: name, Soft: soft, Hard: hard })),
    listCodePaths: () => listCodePaths(configuration),
    logDriver: configuration.logDriver,
    logOptions: configuration.logOptions,
    ...(configuration.cgroupParent !== '' && { cgroupParent: configuration.cgroupParent }),
    shmBytes: configuration.shmSizeBytes,
    reservedMemoryBytes: configuration.reservedMemoryBytes,
    defaultIpcMode: configuration.ipcMode,
    ...(configuration.cgroupNamespace !== undefined && { defaultCgroupNamespace: configuration.cgroupNamespace }),
    init: configuration.init,
    ...(configuration.initPath !== '' && { initPath: configuration.initPath }),
    noNewPrivileges: configuration.noNewPrivileges,
    ...(configuration.seccompProfile !== 'builtin' && { seccompProfile: seccompProfile(configuration.seccompProfile) }),
    ...(configuration.hostGatewayAddresses.length > 0 && { hostGateways: configuration.hostGatewayAddresses }),
    dns: {
      nameservers: configuration.dns.servers,
      search: configuration.dns.search,
      options: configuration.dns.options,
    },
  }
}

/** Reads the profile at start, so that an invalid file fails here and not at the first container. */
function seccompProfile(setting: string): string {
  if (setting === 'unconfined') return setting
  try {
    const text = decodeText(readFileSync(setting))
    JSON.parse(text)
    return text
  } catch (error) {
    throw invalidArgument(
      'configuration',
      `--seccomp-profile: opening seccomp profile (${setting}) failed: ${systemErrorCode(error) ?? (error as Error).message}`,
    )
  }
}

/**
 * Returns the ids for `--userns-remap`, or undefined if it is not set. For `default`, creates the account as dockerd
 * does.
 * @throws invalid-argument `configuration`; failed-precondition `no-remap-account`
 */
export function findRemappedIds({ usernsRemap }: Configuration): IdRanges | undefined {
  if (usernsRemap === '') return undefined
  const account = accountOf(usernsRemap, readOrEmpty('/etc/passwd'))
  if (account === DEFAULT_ACCOUNT) ensureDefaultAccount()
  const texts = {
    passwd: readOrEmpty('/etc/passwd'),
    subuid: readOrEmpty('/etc/subuid'),
    subgid: readOrEmpty('/etc/subgid'),
  }
  return subordinateIds(account, texts)
}

function readOrEmpty(file: string): string {
  return readTextIfPresent(file) ?? ''
}

function ensureDefaultAccount(): void {
  const isIn = (file: string): boolean =>
    readOrEmpty(file)
      .split('\n')
      .some((line) => line.startsWith(`${DEFAULT_ACCOUNT}:`))
  const limit = { timeoutMs: 60_000 }
  try {
    if (!isIn('/etc/passwd'))
      runProgramSync(
        'useradd',
        ['--system', '--user-group', '--no-create-home', '--shell', '/usr/sbin/nologin', DEFAULT_ACCOUNT],
        limit,
      )
    if (isIn('/etc/subuid') && isIn('/etc/subgid')) return
    const { first, count } = freeRange(readOrEmpty('/etc/subuid'), readOrEmpty('/etc/subgid'))
    const range = `${first}-${first + count - 1}`
    runProgramSync('usermod', ['--add-subuids', range, '--add-subgids', range, DEFAULT_ACCOUNT], limit)
  } catch (cause) {
    throw failedPrecondition(
      'no-remap-account',
      `--userns-remap=default: cannot create the account ${DEFAULT_ACCOUNT}: ${messageOf(cause)}`,
      { cause },
    )
  }
}

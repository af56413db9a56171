/** Converts the daemon's configuration into the options of its parts. */
import { readFileSync } from 'node:fs'
import { invalidArgument, systemErrorCode } from '../../base/errors.ts'
import type { EngineOptions } from '../../engine/index.ts'
import type { NetworkPlaneOptions } from '../../overlay/index.ts'
import { DEFAULT_REGISTRY_OPTIONS, type RegistryOptions } from '../../runtime/registry/endpoints.ts'
import type { Configuration } from './configuration.ts'

/** @throws invalid-argument `configuration` */
export function checkDefaultRuntime(configuration: Configuration, runtimes: ReadonlyMap<string, unknown>): void {
  if (!runtimes.has(configuration.defaultRuntime)) {
    throw invalidArgument(
      'configuration',
      `specified default runtime '${configuration.defaultRuntime}' does not exist (known: ${[...runtimes.keys()].join(', ')})`,
    )
  }
}

export function registryOptions(live: { readonly configuration: Configuration }): RegistryOptions {
  const { downloads } = live.configuration
  return {
    ...DEFAULT_REGISTRY_OPTIONS,
    downloadsAtOnce: downloads.concurrent,
    uploadsAtOnce: downloads.uploads,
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
    ...(mtu !== 0 && { mtu }),
    defaultHostAddress: configuration.hostAddress,
    defaultPools: configuration.addressPools,
    ...(dns.servers.length > 0 && { dnsServers: dns.servers }),
    ...(dns.search.length > 0 && { dnsSearch: dns.search }),
    ...(dns.options.length > 0 && { dnsOptions: dns.options }),
  }
}

export function engineSettings(configuration: Configuration): Partial<EngineOptions> {
  return {
    defaultUlimits: configuration.ulimits.map(({ name, soft, hard }) => ({ Name: name, Soft: soft, Hard: hard })),
    logDriver: configuration.logDriver,
    logOptions: configuration.logOptions,
    ...(configuration.cgroupParent !== '' && { cgroupParent: configuration.cgroupParent }),
    shmBytes: configuration.shmSizeBytes,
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
    const text = readFileSync(setting, 'utf8')
    JSON.parse(text)
    return text
  } catch (error) {
    throw invalidArgument(
      'configuration',
      `--seccomp-profile: opening seccomp profile (${setting}) failed: ${systemErrorCode(error) ?? (error as Error).message}`,
    )
  }
}

/**
 * Reads facts about this machine for `/info` and `/version`. They are read once, because they do not change while the
 * daemon runs.
 */
import { arch, availableParallelism, release, version as kernelVersion } from 'node:os'
import type { Logger } from '../../shared/base/logger.ts'
import { pathExists, readKernelFile } from '../../shared/base/read-state.ts'
import { loadAppArmorProfile, machineMemory } from '../../runtime/container/index.ts'

export interface HostInfo {
  /** Architecture as `uname -m` prints it. */
  readonly architecture: string
  /** Architecture as images name it (GOARCH). */
  readonly goArchitecture: string
  readonly kernelRelease: string
  readonly kernelVersion: string
  readonly operatingSystem: string
  readonly osVersion: string
  readonly cpus: number
  readonly memoryBytes: number
  readonly cgroupVersion: '1' | '2'
  /** Names of the cgroup controllers that can set limits. */
  readonly controllers: ReadonlySet<string>
  readonly swapAccounting: boolean
  /** True if AppArmor's default profile for containers is loaded. */
  readonly apparmor: boolean
  readonly bridgeNfIptables: boolean
  readonly bridgeNfIp6tables: boolean
}

const ARCHITECTURES: Readonly<Record<string, readonly [uname: string, go: string]>> = {
  x64: ['x86_64', 'amd64'],
  arm64: ['aarch64', 'arm64'],
  arm: ['armv7l', 'arm'],
  ppc64: ['ppc64le', 'ppc64le'],
  s390x: ['s390x', 's390x'],
  riscv64: ['riscv64', 'riscv64'],
}

const CGROUP_ROOT = '/sys/fs/cgroup'

export function readHostInfo(logger: Logger): HostInfo {
  const [architecture, goArchitecture] = ARCHITECTURES[arch()] ?? [arch(), arch()]
  const unified = pathExists(`${CGROUP_ROOT}/cgroup.controllers`)
  const osRelease = keyValues(readOr('/etc/os-release', ''))
  return {
    architecture,
    goArchitecture,
    kernelRelease: release(),
    kernelVersion: kernelVersion(),
    operatingSystem: osRelease.get('PRETTY_NAME') ?? 'Linux',
    osVersion: osRelease.get('VERSION_ID') ?? '',
    cpus: availableParallelism(),
    memoryBytes: machineMemory(),
    cgroupVersion: unified ? '2' : '1',
    controllers: unified ? new Set(readOr(`${CGROUP_ROOT}/cgroup.controllers`, '').split(/\s+/)) : controllersOfV1(),
    swapAccounting: unified || pathExists(`${CGROUP_ROOT}/memory/memory.memsw.limit_in_bytes`),
    apparmor: loadAppArmorProfile(logger),
    bridgeNfIptables: readOr('/proc/sys/net/bridge/bridge-nf-call-iptables', '0').trim() === '1',
    bridgeNfIp6tables: readOr('/proc/sys/net/bridge/bridge-nf-call-ip6tables', '0').trim() === '1',
  }
}

/**
 * Reads /proc/cgroups, whose columns are name, hierarchy, number of groups and enabled. Returns the controllers whose
 * hierarchy is mounted.
 */
function controllersOfV1(): ReadonlySet<string> {
  return new Set(
    readOr('/proc/cgroups', '')
      .split('\n')
      .map((line) => line.split('\t')[0] ?? '')
      .filter((name) => name !== '' && !name.startsWith('#') && pathExists(`${CGROUP_ROOT}/${name}`)),
  )
}

export function readOr(file: string, fallback: string): string {
  return readKernelFile(file) ?? fallback
}

function keyValues(text: string): ReadonlyMap<string, string> {
  return new Map(
    text.split('\n').flatMap((line) => {
      const found = /^(\w+)="?(.*?)"?$/.exec(line)
      return found?.[1] === undefined ? [] : [[found[1], found[2] ?? ''] as const]
    }),
  )
}

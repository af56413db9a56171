/** Reads once the features that this machine and this daemon can provide to containers. */
import { readFileSync } from 'node:fs'
import { cpus, release } from 'node:os'
import { capabilitiesOfMask, type KernelFeatures } from '../../runtime/spec/index.ts'
import { isOwnAppArmorProfile, type Cgroups } from '../../runtime/container/index.ts'

const GO_ARCHITECTURES: Readonly<Record<string, string>> = {
  x64: 'amd64',
  ia32: '386',
  arm64: 'arm64',
  arm: 'arm',
  ppc64: 'ppc64le',
  riscv64: 'riscv64',
  s390x: 's390x',
}

/** @param apparmor whether AppArmor's default profile is loaded */
export function readKernelFeatures(cgroups: Cgroups, apparmor: boolean): KernelFeatures {
  const status = readFileSync('/proc/self/status', 'utf8')
  const capabilities = capabilitiesOfMask(/CapBnd:\s*([0-9a-f]+)/.exec(status)?.[1] ?? '0')
  const resources = capabilities.includes('CAP_SYS_RESOURCE')
  const cpuSet = readList(cgroups, 'cpus')
  const memoryNodes = readList(cgroups, 'mems')
  return {
    cgroups: cgroups.features(),
    capabilities,
    architecture: GO_ARCHITECTURES[process.arch] ?? process.arch,
    kernel: release().split('.').slice(0, 2).join('.'),
    seccomp: /^Seccomp:/m.test(status),
    apparmor,
    apparmorChecksSockets: apparmor && isOwnAppArmorProfile(),
    lowerOomScore: resources,
    cpuCount: cpus().length,
    ...(cpuSet === undefined ? {} : { cpuSet }),
    ...(memoryNodes === undefined ? {} : { memoryNodes }),
    ...(resources ? {} : { hardCeiling: hardLimits(readFileSync('/proc/self/limits', 'utf8')) }),
  }
}

/** Returns the CPUs or memory nodes that cgroups can use. */
function readList(cgroups: Cgroups, kind: 'cpus' | 'mems'): string | undefined {
  return (
    cgroups.read('cpuset', '/', cgroups.version === 2 ? `cpuset.${kind}.effective` : `cpuset.${kind}`)?.trim() ||
    undefined
  )
}

const LIMIT_NAMES: Readonly<Record<string, string>> = {
  'Max cpu time': 'cpu',
  'Max file size': 'fsize',
  'Max data size': 'data',
  'Max stack size': 'stack',
  'Max core file size': 'core',
  'Max resident set': 'rss',
  'Max processes': 'nproc',
  'Max open files': 'nofile',
  'Max locked memory': 'memlock',
  'Max file locks': 'locks',
  'Max pending signals': 'sigpending',
  'Max msgqueue size': 'msgqueue',
  'Max nice priority': 'nice',
  'Max realtime priority': 'rtprio',
  'Max realtime timeout': 'rttime',
}

function hardLimits(text: string): Readonly<Record<string, number>> {
  const found: Record<string, number> = {}
  for (const [, title = '', hard = ''] of text.matchAll(/^(Max [a-z ]+?) {2,}\S+ +(\S+)/gm)) {
    const name = LIMIT_NAMES[title]
    if (name !== undefined && hard !== 'unlimited') found[name] = Number(hard)
  }
  return found
}

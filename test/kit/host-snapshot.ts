/** Lists everything that containers could leave behind on a host, as sorted lines that can be compared. */
import { existsSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { join } from 'node:path'
import type { TestHost } from './cluster.ts'
import { withoutTraffic } from './rules-text.ts'

export type HostSnapshot = Readonly<Record<string, readonly string[]>>

const CGROUP_ROOT = '/sys/fs/cgroup'

const lines = (text: string): readonly string[] =>
  text
    .split('\n')
    .filter((line) => line !== '')
    .sort()

/** @param simplifyRules removes what is expected to change from the output of `nft list` */
export async function snapshotOf({ host, dataRoot }: TestHost, simplifyRules = withoutTraffic): Promise<HostSnapshot> {
  const pids = host.pids()
  return {
    processes: pids.flatMap(nameOfProcess).sort(),
    networkNamespaces: [...new Set(pids.flatMap((pid) => namespaceOf(pid, 'net')))].map(
      (_, index) => `namespace ${index}`,
    ),
    namespaceFiles: lines(await host.run(['sh', '-c', 'ls /run/essaimd/netns 2>/dev/null || true'])),
    // Interface indexes are removed, because they differ for each new device.
    links: lines((await host.run(['ip', '-o', 'link', 'show'])).replaceAll(/^\d+: ([^:@]+).*$/gm, '$1')),
    forwarding: lines(await host.run(['bridge', 'fdb', 'show'])).filter(
      (line) => line.includes('master') || line.includes('dst'),
    ),
    routingRules: lines(await host.run(['ip', 'rule'])),
    neighbours: lines(await host.run(['ip', 'neighbour', 'show', 'nud', 'permanent'])),
    mounts: lines(
      (await host.run(['cat', '/proc/self/mountinfo'])).replaceAll(/^\d+ \d+ \S+ (\S+) (\S+).*$/gm, '$1 on $2'),
    ),
    cgroups: cgroupsOf(host.cgroup),
    // A line for each set, element and rule: their order depends on when each was added.
    rules: lines(
      simplifyRules(await host.run(['nft', '--stateless', 'list', 'ruleset'])).replaceAll(/\s*[{},\n]\s*/g, '\n'),
    ),
    containerDirectories: existsSync(join(dataRoot, 'containers'))
      ? readdirSync(join(dataRoot, 'containers')).sort()
      : [],
    runDirectories: lines(
      await host.run([
        'sh',
        '-c',
        'ls /run/essaimd/containers /run/essaimd/exits /run/essaimd/runtime 2>/dev/null || true',
      ]),
    ),
  }
}

/** Returns the added and removed lines, by kind. */
export function differences(before: HostSnapshot, after: HostSnapshot): readonly string[] {
  return Object.keys(before).flatMap((kind) => {
    const left = counted(before[kind] ?? [])
    const right = counted(after[kind] ?? [])
    return [...new Set([...left.keys(), ...right.keys()])].flatMap((line) => {
      const grown = (right.get(line) ?? 0) - (left.get(line) ?? 0)
      return grown === 0 ? [] : [`${kind}: ${grown > 0 ? '+' : ''}${grown} ${line}`]
    })
  })
}

/** Returns the leaks: lines that only `after` has. */
export function leftOver(before: HostSnapshot, after: HostSnapshot): readonly string[] {
  return differences(before, after).filter((line) => line.includes(': +'))
}

function counted(all: readonly string[]): ReadonlyMap<string, number> {
  const counts = new Map<string, number>()
  for (const line of all) counts.set(line, (counts.get(line) ?? 0) + 1)
  return counts
}

function nameOfProcess(pid: number): readonly string[] {
  try {
    return [readFileSync(`/proc/${pid}/comm`, 'utf8').trim()]
  } catch {
    // The process has exited meanwhile.
    return []
  }
}

function namespaceOf(pid: number, kind: string): readonly string[] {
  try {
    return [readlinkSync(`/proc/${pid}/ns/${kind}`)]
  } catch {
    return []
  }
}

/** Returns the directories of a cgroup and its descendants, in all hierarchies. */
export function cgroupsOf(cgroup: string): readonly string[] {
  const below = (directory: string): readonly string[] => {
    try {
      const children = readdirSync(directory, { withFileTypes: true }).filter((entry) => entry.isDirectory())
      return [directory, ...children.flatMap((entry) => below(join(directory, entry.name)))]
    } catch {
      return []
    }
  }
  return readdirSync(CGROUP_ROOT)
    .flatMap((hierarchy) => below(join(CGROUP_ROOT, hierarchy, cgroup)))
    .sort()
}

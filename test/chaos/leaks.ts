/** Finds what containers, faults and daemons have left behind. */
import assert from 'node:assert/strict'
import { globSync, readdirSync } from 'node:fs'
import { cgroupsOf, leftOver, snapshotOf, type HostSnapshot } from '../kit/host-snapshot.ts'
import { withoutTraffic } from '../kit/rules-text.ts'
import { CONMON, DAEMON, MANAGER, readProc, type Machine } from './machine.ts'
import { containersOf } from './view.ts'

/** A process may grow by this much: caches fill, modules are loaded late, and V8 returns memory slowly. */
const SPARE_MEGABYTES = 100
/** Connections move between the managers, so a process may have this many more descriptors for each machine. */
const SPARE_DESCRIPTORS = 6

/** Every conmon, namespace, mount and cgroup of a container belongs to one that runs. */
export async function checkOwners(machine: Machine): Promise<void> {
  const running = (await containersOf(machine)).filter(({ State }) => State === 'running').map(({ Id }) => Id)
  const { pid, cgroup } = machine.host
  const mounts = readProc(pid, 'mounts').match(/(?<=^\S+ )\S+/gm) ?? []
  const runFiles = globSync('{netns,sandboxes,containers}/*', { cwd: `/proc/${pid}/root/run/essaimd` })
  const strays = [...mounts, ...runFiles, ...cgroupsOf(cgroup)].filter(
    (line) => /[0-9a-f]{64}/.test(line) && !running.some((id) => line.includes(id)),
  )
  assert(strays.length === 0, `${machine.name} has leaked ${strays.join(', ')}`)
  const monitors = machine.processes(CONMON).length
  assert(monitors === running.length, `${machine.name} has ${monitors} conmons for ${running.length} containers`)
}

interface Usage {
  readonly descriptors: number
  readonly megabytes: number
}

interface Cluster {
  readonly machines: readonly Machine[]
  /** Whether the HTTP proxy is enabled. */
  readonly hasProxy: boolean
}

/** What a machine holds while it has no containers. */
export interface Footprint {
  readonly kernel: HostSnapshot
  readonly essaimd: Usage
  readonly manager: Usage
}

/**
 * The soak test's HTTP proxy keeps a node on the ingress network, where it remembers the addresses of ended tasks for
 * 15 minutes. That is longer than the check waits.
 */
const withoutEndedAddresses = (rules: string): string =>
  withoutTraffic(rules).replaceAll(/(?<=set e_dead \{\n\s*type \w+\n)\s*elements = \{[^}]*\}\n/g, '')

export async function footprintOf(machine: Machine, { machines, hasProxy }: Cluster): Promise<Footprint> {
  assert((await containersOf(machine)).length === 0, `${machine.name} still has containers`)
  // Rules name the current managers, whose number changes.
  const isPeer = (line: string): boolean => machines.some(({ address }) => line === address)
  // A machine mounts its pool when it gets its first replicated volume or copy.
  const isPool = (line: string): boolean => line.endsWith(` on ${machine.dataRoot}/pool`)
  // Addresses and ids change when a node moves or joins again, so only the number of similar lines counts.
  const shapeOf = (line: string): string =>
    line.replaceAll(`/${machine.name}`, '').replaceAll(/\b[0-9a-f]+\b|\d+/g, '#')
  const snapshot = await snapshotOf(machine, hasProxy ? withoutEndedAddresses : withoutTraffic)
  const kernel = Object.entries(snapshot).map(
    ([kind, lines]) => [kind, lines.filter((line) => !isPeer(line) && !isPool(line)).map(shapeOf)] as const,
  )
  return { kernel: Object.fromEntries(kernel), essaimd: usageOf(machine, DAEMON), manager: usageOf(machine, MANAGER) }
}

/** Returns the open files and the anonymous memory of a program, or zeros if it does not run. */
export function usageOf(machine: Machine, program: RegExp): Usage {
  const [pid] = machine.processes(program)
  if (pid === undefined) return { descriptors: 0, megabytes: 0 }
  const kilobytes = Number(/^RssAnon:\s+(\d+)/m.exec(readProc(pid, 'status'))?.[1])
  return { descriptors: readdirSync(`/proc/${pid}/fd`).length, megabytes: Math.round(kilobytes / 1024) }
}

/** No machine holds more than the leader did before the first fault. */
export async function checkFootprints(cluster: Cluster, before: Footprint): Promise<void> {
  const { machines } = cluster
  for (const machine of machines) {
    const now = await footprintOf(machine, cluster)
    const leaked = [...leftOver(before.kernel, now.kernel)]
    for (const program of ['essaimd', 'manager'] as const) {
      const descriptors = now[program].descriptors - before[program].descriptors
      const megabytes = now[program].megabytes - before[program].megabytes
      if (descriptors > SPARE_DESCRIPTORS * machines.length) leaked.push(`${descriptors} descriptors in ${program}`)
      if (megabytes > SPARE_MEGABYTES) leaked.push(`${megabytes} MB in ${program}`)
    }
    assert(leaked.length === 0, `${machine.name} has leaked ${leaked.join(', ')}`)
  }
}

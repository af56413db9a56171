/** Lists what simulated hosts could leak on this machine, for comparison before and after a test. */
import { execFile } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { promisify } from 'node:util'

const run = promisify(execFile)

export interface MachineState {
  readonly links: readonly string[]
  readonly networkNamespaces: readonly string[]
  readonly mounts: readonly string[]
  readonly tables: readonly string[]
  readonly cgroups: readonly string[]
  readonly processes: readonly string[]
  readonly forwarding: string
}

const OURS = /dist\/(essaimd|manager)\.js|\/conmon |crun |essaimq/

/**
 * Reads the state of the test's own namespaces. Where other tests also make changes, only objects with this name count.
 */
export async function machineState(name = 'essaimq'): Promise<MachineState> {
  const lines = (text: string): readonly string[] => text.split('\n').filter(Boolean).sort()
  const [links, namespaces, tables] = await Promise.all([
    run('ip', ['-oneline', 'link']),
    run('ip', ['netns', 'list']),
    run('nft', ['list', 'tables']),
  ])
  return {
    links: lines(links.stdout)
      .map((line) => line.split(': ')[1] ?? '')
      .filter((link) => link.startsWith(name)),
    networkNamespaces: lines(namespaces.stdout).filter((each) => each.startsWith(name)),
    mounts: lines(readFileSync('/proc/self/mounts', 'utf8'))
      .map((line) => line.split(' ')[1] ?? '')
      .filter((point) => point.includes('essaim-quickstart') || point.startsWith('/run/essaim')),
    tables: lines(tables.stdout).filter((table) => table.includes(name)),
    cgroups: cgroupRoots().flatMap((root) => (existsSync(`${root}/${name}`) ? [`${root}/${name}`] : [])),
    processes: processesOf(name),
    forwarding: readFileSync('/proc/sys/net/ipv4/ip_forward', 'utf8').trim(),
  }
}

function cgroupRoots(): readonly string[] {
  const base = '/sys/fs/cgroup'
  return existsSync(`${base}/cgroup.controllers`) ? [base] : readdirSync(base).map((entry) => `${base}/${entry}`)
}

/** Command lines that name the quick start's directories. */
function processesOf(name: string): readonly string[] {
  return readdirSync('/proc')
    .filter((entry) => /^\d+$/.test(entry))
    .flatMap((pid) => {
      try {
        const line = readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ')
        return OURS.test(line) && (line.includes('essaim-quickstart') || line.includes(`/${name}/`)) ? [line] : []
      } catch {
        // The process has exited meanwhile.
        return []
      }
    })
}

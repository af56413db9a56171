/**
 * Cleans up what survives a daemon after an interrupted test: containers, their cgroups, and the holder of DNS sockets.
 */
import { existsSync, readdirSync, readFileSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'

/** Kills the containers, conmons and holders of DNS sockets whose state is in the test's directory. */
export function endStrays(directory: string): void {
  for (const pid of readdirSync('/proc').filter((entry) => /^\d+$/.test(entry))) {
    const isConmon = read(`/proc/${pid}/comm`).trim() === 'conmon' && read(`/proc/${pid}/cmdline`).includes(directory)
    const isHolder = read(`/proc/${pid}/environ`).includes(`ESSAIM_HOLDER=${directory}`)
    if (!isConmon && !isHolder) continue
    const children = isConmon ? read(`/proc/${pid}/task/${pid}/children`).trim().split(' ').filter(Boolean) : []
    for (const each of [...children, pid]) end(Number(each))
  }
}

const CGROUP_ROOT = '/sys/fs/cgroup'
/** A cgroup becomes empty shortly after its last process is killed, without a notification. */
const CGROUP_TIMEOUT_MS = 5_000
const CGROUP_POLL_MS = 20

/** Removes a test's own cgroup from every hierarchy, and ends what is still in it. */
export async function removeCgroups(name: string): Promise<void> {
  const hierarchies = existsSync(join(CGROUP_ROOT, 'cgroup.controllers'))
    ? [CGROUP_ROOT]
    : readdirSync(CGROUP_ROOT).map((entry) => join(CGROUP_ROOT, entry))
  const roots = hierarchies.map((hierarchy) => join(hierarchy, name)).filter((root) => existsSync(root))
  for (let waited = 0; !roots.map(removed).every(Boolean); waited += CGROUP_POLL_MS) {
    if (waited > CGROUP_TIMEOUT_MS) throw new Error(`the cgroup ${name} cannot be removed`)
    await delay(CGROUP_POLL_MS)
  }
}

/** Kills the cgroup's processes and removes it. Returns true if it is gone. */
function removed(root: string): boolean {
  for (const directory of directoriesOf(root)) {
    for (const pid of read(join(directory, 'cgroup.procs')).split('\n').filter(Boolean)) end(Number(pid))
    try {
      rmdirSync(directory)
    } catch {
      // Its last process is still exiting.
      if (existsSync(directory)) return false
    }
  }
  return true
}

/** Returns a directory and its subdirectories, innermost first. */
function directoriesOf(directory: string): readonly string[] {
  if (!existsSync(directory)) return []
  const inner = readdirSync(directory, { withFileTypes: true }).filter((entry) => entry.isDirectory())
  return [...inner.flatMap(({ name }) => directoriesOf(join(directory, name))), directory]
}

function read(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch {
    // The process has exited meanwhile.
    return ''
  }
}

function end(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL')
  } catch {
    // Already gone.
  }
}

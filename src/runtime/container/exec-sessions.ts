/** Ends a health check or a shell, with the processes that it has started. */
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { readKernelFile } from '../../shared/base/read-state.ts'
import { killQuietly } from './children.ts'

/** Enough for nested scripts on a busy machine. In the last round, all are killed at the same time. */
const ROUNDS = 20
const ROUND_MS = 50

interface Relatives {
  readonly pid: number
  readonly parent: number
  readonly session: number
}

function readRelatives(pid: number): readonly Relatives[] {
  const stat = readKernelFile(`/proc/${pid}/stat`)
  if (stat === undefined) return []
  // The program's name comes before, in brackets, and may contain any character (proc_pid_stat(5)).
  const [, parent, , session] = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return [{ pid, parent: Number(parent), session: Number(session) }]
}

/** Returns the processes of a session, and their descendants. */
function familyOf(session: number | undefined, pids: readonly number[]): readonly Relatives[] {
  const all = pids.flatMap(readRelatives)
  const children = Map.groupBy(all, ({ parent }) => parent)
  const family = new Set(all.filter((each) => each.session === session))
  for (const { pid } of family) for (const child of children.get(pid) ?? []) family.add(child)
  return [...family]
}

/**
 * Kills children before their parents, which then reap them. Otherwise they would become zombies of the container's
 * first process, and many programs never reap those.
 *
 * @param processes returns the pids of the container. No other process is ever killed
 */
export async function killProbe(pid: number, processes: () => readonly number[], clock: Clock): Promise<void> {
  // Each exec has its own session. The session leader is its conmon with crun, and its first process with runc.
  const session = readRelatives(pid)[0]?.session
  const killed = new Set<number>()
  for (let round = 1; round <= ROUNDS; round += 1) {
    const family = familyOf(session, processes())
    // Even the last process may have started another one just before it was killed.
    if (family.length === 0) return
    // A cgroup does not list the zombies, for which their parents must stay.
    const children = round < ROUNDS ? [...family, ...[...killed].flatMap(readRelatives)] : []
    const parents = new Set(children.map(({ parent }) => parent))
    for (const member of family.filter((each) => !parents.has(each.pid))) {
      killQuietly(member.pid)
      killed.add(member.pid)
    }
    await sleep(clock, ROUND_MS)
  }
}

/**
 * Signals the session of a command, as a terminal does when it is closed. Processes under `nohup` or `setsid` continue.
 *
 * @param processes the pids of the container
 */
export function hangUpSession(pid: number, processes: readonly number[]): void {
  const session = readRelatives(pid)[0]?.session
  for (const member of processes.flatMap(readRelatives).filter((each) => each.session === session)) {
    killQuietly(member.pid, 'SIGHUP')
    // A suspended job would not handle the signal.
    killQuietly(member.pid, 'SIGCONT')
  }
}

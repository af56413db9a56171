/**
 * Reports the daemon's state to systemd, and asks systemd whether the machine is shutting down. A report is one
 * datagram to the socket in NOTIFY_SOCKET. Source: sd_notify(3).
 */
import type { Clock } from '../../shared/base/clock.ts'
import { libc } from '../../shared/base/libc.ts'
import { runProgram } from '../../shared/base/program.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { takeNote, toSignalCrash, type Crash } from './crash-note.ts'

const AF_UNIX = 1
const SOCK_DGRAM = 2
const SOCK_CLOEXEC = 0o2000000
/** Size of `sun_path`. Source: unix(7). */
const PATH_BYTES = 108

/** Sends a state: `READY=1`, `STOPPING=1`, `STATUS=…`. Does nothing without systemd. */
export function notifySystemd(state: string): void {
  const path = process.env['NOTIFY_SOCKET']
  if (path === undefined || Buffer.byteLength(path) >= PATH_BYTES) return
  const address = Buffer.alloc(2 + Buffer.byteLength(path))
  address.writeUInt16LE(AF_UNIX, 0)
  address.write(path, 2)
  // A leading @ marks an abstract socket.
  if (path.startsWith('@')) address[2] = 0
  const fd = libc.socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0)
  if (fd < 0) return
  const data = Buffer.from(state)
  libc.sendto(fd, data, data.length, 0, address, address.length)
  libc.close(fd)
}

/** With `WatchdogSec=300`, a hang of at least 270 s ends the daemon. */
const FEEDS_PER_TIMEOUT = 10
/** `ExecStopPost` of essaimd.service writes `$SERVICE_RESULT $EXIT_STATUS` to it. Source: systemd.exec(5). */
const RESULT_FILE = '/run/essaimd.result'

/** Returns the unit's `WatchdogSec`, or 0 if no watchdog watches this process. Source: sd_watchdog_enabled(3). */
function readWatchdogMs(): number {
  const { WATCHDOG_USEC = '0', WATCHDOG_PID = process.pid } = process.env
  return Number(WATCHDOG_PID) === process.pid ? Number(WATCHDOG_USEC) / 1_000 : 0
}

/** Tells systemd periodically that the calling thread still runs its timers. */
export function feedWatchdog(clock: Clock): void {
  const timeoutMs = readWatchdogMs()
  if (timeoutMs > 0) clock.every(timeoutMs / FEEDS_PER_TIMEOUT, () => notifySystemd('WATCHDOG=1'))
}

/** Returns how the unit's last process has ended, if it hung or crashed too abruptly to leave a note. */
export function takeServiceResult(): Crash | undefined {
  const [result, status = ''] = readWatchdogMs() > 0 ? takeNote(RESULT_FILE) : []
  if (result === 'watchdog') return { text: 'has hung, and systemd has restarted it', isBug: true }
  return toSignalCrash(`SIG${status}`)
}

/** Timeout for systemd's response. Without one, the machine counts as not shutting down. */
const REQUEST_TIMEOUT_MS = 1_000

/** Returns true while systemd shuts the machine down. Returns false without systemd. */
export async function isMachineShuttingDown(): Promise<boolean> {
  if (!pathExists('/run/systemd/system')) return false
  // The exit code is non-zero for all states except `running`, so only the output is read.
  // eslint-disable-next-line essaim/no-discarded-errors -- in doubt, containers keep running
  return runProgram('systemctl', ['is-system-running'], { timeoutMs: REQUEST_TIMEOUT_MS, anyExitCode: true }).then(
    ({ stdout }) => stdout.trim() === 'stopping',
    () => false,
  )
}

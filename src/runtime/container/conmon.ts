/**
 * Starts conmon, which starts the OCI runtime. From then on conmon owns the container's standard streams, log and exit
 * code.
 *
 * conmon reports the result over a pipe: `{"data": pid}`, or `{"data": -1, "message": …}` with what the runtime wrote
 * to standard error. For an exec, a second line has the exit code.
 *
 * conmon stays a child of this process, which reaps it. Letting it fork itself into the background would cost a tenth
 * of a start's CPU time. conmon has its own session and survives this process; then the machine's init process reaps
 * it.
 */
import { chownSync, closeSync, openSync, readdirSync, readlinkSync, writeSync } from 'node:fs'
import { Socket } from 'node:net'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { internalError, unlessErrno, unlessMalformed } from '../../shared/base/errors.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { OPEN_PATH, type Owner } from '../tree/index.ts'
import { reapWhenEnded } from './children.ts'
import { makePipe, spawnProcess } from './libc.ts'

export interface ConmonRequest {
  readonly conmon: string
  readonly args: readonly string[]
  readonly cwd: string
  /** For an exec: delay the runtime until `release` is called, so that streams can be attached first. */
  readonly attachFirst: boolean
  /** For an exec: called with the exit code, or undefined when conmon exited without reporting one. */
  readonly onExecExit?: (exitCode: number | undefined) => void
}

export interface ConmonLaunch {
  /** conmon's own pid. Rejects when conmon cannot be started. */
  readonly monitor: Promise<number>
  /** Resolves with the pid of the container or exec. Rejects with the runtime's error message. */
  readonly started: Promise<number>
  /** Resolves when the attach socket exists (only with `attachFirst`). */
  readonly attachable: Promise<void>
  release(): void
}

const SYNC_FD = 3
const START_FD = 4
const ATTACH_FD = 5

const GONE = ['ENOENT', 'ESRCH']

let devNull = -1

/** Starts conmon. `started` rejects with internal `runtime-refused` or `conmon-died`. */
export function launchConmon(request: ConmonRequest): ConmonLaunch {
  if (devNull < 0) devNull = openSync('/dev/null', 'r+')
  const sync = makePipe()
  const pipes = request.attachFirst ? { start: makePipe(), attach: makePipe() } : undefined
  const descriptors: [number, number][] = [
    [devNull, 0],
    [devNull, 1],
    [devNull, 2],
    [sync.writeEnd, SYNC_FD],
  ]
  const env = [`PATH=${process.env['PATH'] ?? '/usr/sbin:/usr/bin:/sbin:/bin'}`, `_OCI_SYNCPIPE=${SYNC_FD}`, 'TZ=UTC']
  if (pipes) {
    descriptors.push([pipes.start.readEnd, START_FD], [pipes.attach.writeEnd, ATTACH_FD])
    env.push(`_OCI_STARTPIPE=${START_FD}`, `_OCI_ATTACHPIPE=${ATTACH_FD}`)
  }
  const monitor = spawnProcess({
    path: request.conmon,
    args: ['--sync', ...request.args],
    env,
    cwd: request.cwd,
    descriptors,
  }).finally(() => {
    // These ends belong to conmon. While they are open here too, the end of the pipe cannot be detected.
    closeSync(sync.writeEnd)
    if (pipes) {
      closeSync(pipes.start.readEnd)
      closeSync(pipes.attach.writeEnd)
    }
  })
  void whenSettled(monitor.then(reapWhenEnded))
  const started = readOutcome(sync.readEnd, monitor, request.onExecExit)
  if (!pipes) return { monitor, started, attachable: Promise.resolve(), release: () => undefined }
  // conmon waits twice: before it does anything, and before it runs the command. This ends the first wait.
  writeSync(pipes.start.writeEnd, '0')
  const release = releaser(pipes.start.writeEnd)
  started.catch(release)
  return { monitor, started, attachable: readOnce(pipes.attach.readEnd), release }
}

/**
 * Gives the pipes of a conmon to a user of the host, so that its program can open `/dev/stdout`. The runtimes try that
 * from within the user namespace, where they may not. Call it before the program runs.
 */
export function giveStreams(monitorPid: number, { uid, gid }: Owner): void {
  const directory = `/proc/${monitorPid}/fd`
  for (const name of unlessErrno(GONE, () => readdirSync(directory)) ?? []) {
    // conmon may close a descriptor meanwhile, and use its number for a file.
    const fd = unlessErrno(GONE, () => openSync(`${directory}/${name}`, OPEN_PATH))
    if (fd === undefined) continue
    try {
      const path = `/proc/self/fd/${fd}`
      if (readlinkSync(path).startsWith('pipe:')) chownSync(path, uid, gid)
    } finally {
      closeSync(fd)
    }
  }
}

function releaser(startFd: number): () => void {
  let open = true
  return () => {
    if (!open) return
    open = false
    // If conmon has exited, `started` reports it.
    bestEffortSync('release conmon', () => unlessErrno(['EPIPE'], () => writeSync(startFd, '0')))
    closeSync(startFd)
  }
}

function pipeReader(fd: number): Socket {
  return new Socket({ fd, readable: true, writable: false })
}

function readOnce(fd: number): Promise<void> {
  return new Promise((resolve) => {
    const reader = pipeReader(fd)
    const done = (): void => {
      reader.destroy()
      resolve()
    }
    reader.once('data', done).once('end', done).once('error', done)
  })
}

interface SyncLine {
  readonly data: number
  readonly message?: string
}

function readOutcome(
  fd: number,
  monitor: Promise<number>,
  onExecExit: ((exitCode: number | undefined) => void) | undefined,
): Promise<number> {
  return new Promise((resolve, reject) => {
    const reader = pipeReader(fd)
    let text = ''
    let seen = 0
    let failed = false
    monitor.catch(reject)
    reader.on('data', (chunk: Buffer) => {
      text += chunk.toString('utf8')
      for (let newline = text.indexOf('\n'); newline >= 0; newline = text.indexOf('\n')) {
        const line = parseLine(text.slice(0, newline))
        text = text.slice(newline + 1)
        seen += 1
        if (seen === 1) {
          if (line.data > 0) resolve(line.data)
          else {
            failed = true
            reject(
              internalError('runtime-refused', line.message ?? 'the OCI runtime failed without an error message', {
                facts: { reported: line.data },
              }),
            )
          }
          if (!onExecExit || line.data <= 0) reader.destroy()
        } else {
          onExecExit?.(line.data)
          reader.destroy()
        }
      }
    })
    reader.on('error', () => undefined)
    reader.on('close', () => {
      if (seen === 0) reject(internalError('conmon-died', 'conmon exited before the OCI runtime did'))
      else if (seen === 1 && !failed) onExecExit?.(undefined)
    })
  })
}

function parseLine(line: string): SyncLine {
  const parsed = unlessMalformed(() => JSON.parse(line) as SyncLine)
  if (parsed !== undefined) return parsed
  // conmon escapes the runtime's message incompletely: some control characters make the JSON invalid.
  const match = /"data": (-?\d+)(?:, "message": "([^]*)")?/.exec(line)
  return match ? { data: Number(match[1]), message: match[2] ?? '' } : { data: -1, message: line }
}

/** Starts the manager process in such a way that it survives the end of essaimd. */
import { spawn, type ChildProcess } from 'node:child_process'
import { createHash } from 'node:crypto'
import { closeSync, copyFileSync, openSync, readFileSync, statSync, truncateSync } from 'node:fs'
import { dirname } from 'node:path'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { formatCoreLimit } from '../../shared/base/core-dumps.ts'
import { guardSpawn, runProgramSync } from '../../shared/base/program.ts'
import { programFile } from '../paths.ts'
import type { ManagerConfiguration } from './configuration.ts'

const PROGRAM = programFile('manager.js', 'manager/process.ts')

/**
 * Niceness of the manager process and all its threads. It needs little CPU time, but cannot wait for it. If
 * unpacking an image uses all CPUs, delayed heartbeats and votes would make the manager look dead. The niceness
 * must be set before Node starts, because V8's helper threads inherit it.
 */
const NICENESS = '-10'

/** A larger log is rotated. */
const MAX_LOG_BYTES = 16 * 1024 * 1024

/**
 * `--max-semi-space-size`: limits the part of the heap for young objects. V8 uses all of it only while many young
 * objects survive, so an idle manager stays small. With a limit of 2 MB, thousands of tasks became old objects before
 * their entry was committed, which cost 20 % more CPU time. `--v8-pool-size`: one helper thread instead of several
 * saves about 2 MB. Source maps are not enabled: they are loaded at start and cost 30 MB. No flag may change how V8
 * compiles, because the compile cache from the build is shared with essaimd, which has other flags.
 */
export const MANAGER_NODE_FLAGS = ['--max-semi-space-size=16', '--v8-pool-size=1']

/** Tests access to Node, the program, the socket directory and the state directory. */
const REACHES_FILES = '[ -x "$1" ] && [ -r "$2" ] && [ -w "$3" ] && [ -z "$(find "$4/" ! -uid 0 -print -quit 2>&1)" ]'
const PROBE_TIMEOUT_MS = 30_000
const FIRST_OPEN_PORT = 1_024

/** Exit code of the process if another manager process uses the same directory. */
export const EXIT_DIRECTORY_TAKEN = 11

export interface LaunchOptions {
  /** The file must be in the directory of the manager's state, because that directory is locked. */
  readonly configurationFile: string
  readonly forceNewCluster: boolean
  readonly logFile: string
}

/**
 * Starts the process. It holds a lock on the directory of its state, and the kernel releases the lock when the process
 * exits. `flock` replaces itself with the manager, so the pid is the manager's.
 */
export function launchManager(options: LaunchOptions): ChildProcess {
  maybeRotateLog(options.logFile)
  const log = openSync(options.logFile, 'a', 0o600)
  try {
    const child = guardSpawn(
      spawn(
        'nice',
        [
          '-n',
          NICENESS,
          'flock',
          '--nonblock',
          '--no-fork',
          `--conflict-exit-code=${String(EXIT_DIRECTORY_TAKEN)}`,
          dirname(options.configurationFile),
          ...['prlimit', formatCoreLimit()],
          ...['setpriv', ...keepOnly(findNeededCapabilities(options.configurationFile))],
          process.execPath,
          ...MANAGER_NODE_FLAGS,
          PROGRAM,
          '--config',
          options.configurationFile,
          ...(options.forceNewCluster ? ['--force-new-cluster'] : []),
        ],
        { detached: true, stdio: ['ignore', log, log], cwd: '/' },
      ),
    )
    child.unref()
    return child
  } finally {
    closeSync(log)
  }
}

/** Returns the options of setpriv. */
function keepOnly(capabilities: readonly string[]): readonly string[] {
  return [`--bounding-set=${['-all', ...capabilities].join(',+')}`, '--inh-caps=-all', '--no-new-privs', '--']
}

/** Returns none, unless the manager has a privileged port, or files that belong to a user, as in a home directory. */
function findNeededCapabilities(configurationFile: string): readonly string[] {
  const { listen, raftPort, stateDir, socketPath } = JSON.parse(
    readFileSync(configurationFile, 'utf8'),
  ) as ManagerConfiguration
  const paths = [process.execPath, PROGRAM, dirname(socketPath), stateDir]
  const probe = [...keepOnly([]), 'sh', '-c', REACHES_FILES, 'sh', ...paths]
  const { exitCode } = runProgramSync('setpriv', probe, { timeoutMs: PROBE_TIMEOUT_MS, anyExitCode: true })
  return [
    ...(Math.min(listen.port, raftPort) < FIRST_OPEN_PORT ? ['net_bind_service'] : []),
    ...(exitCode === 0 ? [] : ['dac_override', 'fowner']),
  ]
}

/**
 * Returns a digest that identifies the manager's program. Hashing the two entry files is enough: they import the other
 * files of the bundle by names that include digests. After an upgrade that does not change the manager, its process
 * keeps running.
 */
export function managerProgramDigest(): string {
  const digest = createHash('sha256')
  for (const file of [PROGRAM, programFile('raft-thread.js', '../manager/raft/thread.ts')])
    digest.update(readFileSync(file))
  return digest.digest('hex')
}

/** Copies and truncates, because a running manager keeps its descriptor. Lines that it writes in between are lost. */
export function maybeRotateLog(logFile: string): void {
  if ((statSync(logFile, { throwIfNoEntry: false })?.size ?? 0) <= MAX_LOG_BYTES) return
  // On a full disk, the room matters more than the old lines.
  bestEffortSync('keep the old log of the manager', () => copyFileSync(logFile, `${logFile}.1`))
  truncateSync(logFile)
}

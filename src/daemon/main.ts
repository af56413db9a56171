/** The `essaimd` program. */
import { writeSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { bestEffortSync, logBestEffortTo } from '../shared/base/best-effort.ts'
import { explainError, messageOf, failedPrecondition } from '../shared/base/errors.ts'
import { systemClock } from '../shared/base/clock.ts'
import { isBug, type Faults } from '../shared/base/faults.ts'
import { allowSlowHandshakes } from '../shared/base/internet.ts'
import { libc } from '../shared/base/libc.ts'
import { createLogger, type Logger } from '../shared/base/logger.ts'
import { readKernelFile, readTextIfPresent } from '../shared/base/read-state.ts'
import { readCommandLine } from './config/command-line.ts'
import type { Configuration } from './config/configuration.ts'
import { createEssaimd } from './essaimd.ts'
import { keepSmallOnceStarted } from './process/heap-growth.ts'
import { productVersion } from './serve-api/info.ts'
import { LAST_CHANGES_LIMIT_MS } from '../data/replication/index.ts'
import { DEPARTURE_LIMIT_MS } from '../ingress/index.ts'
import { PRODUCT_ROOT } from './paths.ts'
import { takeCrashNote, writeCrashNote } from './process/crash-note.ts'
import { feedWatchdog, isMachineShuttingDown, notifySystemd, takeServiceResult } from './process/systemd.ts'
import { skipDestructorsAtExit } from './process/exit.ts'

/**
 * Timeout for stopping. SIGTERM must stop the daemon within 5 seconds. If the machine shuts down,
 * `--shutdown-timeout` is added for stopping the containers, and some time for a load balancer and replicated volumes.
 */
const STOP_DEADLINE_MS = 4_500
/** A slow machine with many containers may need a long time. With a short timeout, the start might never finish. */
const START_TIMEOUT_MS = 24 * 3_600_000
const PR_SET_DUMPABLE = 4

async function main(): Promise<void> {
  const { configuration, validate } = readCommandLine(
    process.argv.slice(2),
    `Essaim version ${productVersion(PRODUCT_ROOT)}`,
  )
  if (validate) {
    process.stdout.write('configuration OK\n')
    return
  }
  if (process.getuid?.() !== 0) throw new Error('essaimd needs root: it creates namespaces, mounts and network devices')
  notifySystemd(`EXTEND_TIMEOUT_USEC=${START_TIMEOUT_MS * 1_000}`)
  // A core dump would put secrets on the disk. Unlike a limit, this setting is not inherited by containers.
  libc.prctl(PR_SET_DUMPABLE, 0, 0, 0, 0)
  const logger = createLogger({ level: configuration.logLevel })
  logBestEffortTo(logger)
  skipDestructorsAtExit()
  allowSlowHandshakes()
  const crashFile = join(configuration.execRoot, 'essaimd-crash')
  process.on('uncaughtException', (error) => {
    writeCrashNote(crashFile, error)
    exitWithMessage(inspect(error))
  })
  for (const warning of configuration.warnings) logger.warn({}, warning)
  applyProxies(configuration.proxies, logger)
  const pidFile = claimPidFile(configuration.pidFile)
  // Remove the pid file at every exit. It stays after SIGKILL, and the next start recognises it as stale.
  process.prependListener('exit', () => bestEffortSync('remove the pid file', () => pidFile.release()))
  const daemon = createEssaimd({ configuration, logger })
  const crash = takeCrashNote(crashFile) ?? takeServiceResult()
  if (crash?.isBug) daemon.faults.note({ part: 'essaimd process' }, `it ${crash.text}`)
  let stopping = false
  const stop = async (signal: string): Promise<void> => {
    if (stopping) return
    stopping = true
    // An init other than systemd says so with SIGPWR, which is also how LXC halts a machine.
    const withMachine = signal === 'SIGPWR' || (await isMachineShuttingDown())
    const shutdownMs = DEPARTURE_LIMIT_MS + configuration.shutdownTimeoutSeconds * 1000 + LAST_CHANGES_LIMIT_MS
    const deadlineMs = STOP_DEADLINE_MS + (withMachine ? shutdownMs : 0)
    logger.info(
      { signal },
      withMachine ? 'the machine is shutting down; stopping containers' : 'stopping; containers keep running',
    )
    // Ask systemd for more time, because the unit's own limit only fits the default timeout.
    notifySystemd(withMachine ? `STOPPING=1\nEXTEND_TIMEOUT_USEC=${String((deadlineMs + 1_000) * 1000)}` : 'STOPPING=1')
    setTimeout(() => {
      logger.error({}, 'stopping took too long')
      process.exit(1)
    }, deadlineMs).unref()
    await daemon.stop({ withMachine })
    process.exit(0)
  }
  for (const signal of ['SIGTERM', 'SIGINT', 'SIGPWR'] as const) process.on(signal, () => void stop(signal).catch(fail))
  // Writing to a disconnected client must not crash the daemon.
  process.on('SIGPIPE', () => undefined)
  process.on('SIGHUP', () => {
    try {
      const { configuration: next } = readCommandLine(process.argv.slice(2), '')
      daemon.reload(next)
      logger.setLevel(next.logLevel)
    } catch (error) {
      logger.error({ reason: messageOf(error) }, 'cannot reload the configuration')
    }
  })
  // An error in one call must not crash the daemon, which serves the API, DNS and published ports of all containers.
  process.on('unhandledRejection', (error) => reportRejection(daemon.faults, logger, error))
  await daemon.start()
  logger.info({ hosts: configuration.hosts }, 'essaimd is up')
  notifySystemd('READY=1')
  feedWatchdog(systemClock())
  keepSmallOnceStarted(systemClock())
}

function reportRejection(faults: Faults, logger: Logger, error: unknown): void {
  if (isBug(error)) {
    faults.note({ part: 'background work' }, error)
    return
  }
  const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
  logger.error({ error: text }, 'an error was not handled: please report it')
}

/** Sets environment variables: registries, downloads and child processes read the proxies from there. */
function applyProxies({ http, https, exceptions }: Configuration['proxies'], logger: Logger): void {
  for (const [variable, value] of Object.entries({ http_proxy: http, https_proxy: https, no_proxy: exceptions })) {
    if (value === '') continue
    // Programs differ in which spelling they prefer.
    for (const name of [variable, variable.toUpperCase()]) {
      // The values are not logged, because they may have passwords.
      if (process.env[name] && process.env[name] !== value)
        logger.warn({ name }, 'overriding existing proxy variable with value from configuration')
      process.env[name] = value
    }
  }
}

function fail(error: unknown): never {
  exitWithMessage(`essaimd: ${explainError(error)}`)
}

function exitWithMessage(message: string): never {
  // The log may be on the disk that has caused the failure.
  bestEffortSync('log the reason for an exit', () => writeSync(2, `${message}\n`))
  process.exit(1)
}

main().catch(fail)

/**
 * Creates the pid file. As in dockerd, only one daemon may use it. A pid counts only if it belongs to a running
 * essaimd.
 */
function claimPidFile(path: string): { release(): void } {
  const holder = readHolder(path)
  if (holder !== undefined && holder !== process.pid) {
    throw failedPrecondition('pid-file', `process with PID ${String(holder)} is still running`, {
      hint: `it holds ${path}; stop it, or give this daemon another --pidfile`,
    })
  }
  writeFileSync(path, String(process.pid))
  return {
    release() {
      if (readHolder(path) === process.pid) rmSync(path, { force: true })
    },
  }
}

/** Returns the pid in the file if an essaimd has it. The kernel may have given the pid to another program since. */
function readHolder(path: string): number | undefined {
  const pid = Number(readTextIfPresent(path))
  return readKernelFile(`/proc/${pid}/cmdline`)?.includes('essaimd') === true ? pid : undefined
}

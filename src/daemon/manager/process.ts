/**
 * The manager process: `manager.js --config <file> [--force-new-cluster]`. essaimd starts it on nodes with a manager's
 * certificate.
 *
 * It runs in its own session and survives a killed essaimd, which finds it again by its socket (`supervisor.ts`). On
 * SIGTERM or the `Stop` call it transfers leadership and ends. Exit codes:
 * - 0: it was told to end.
 * - 1: it can no longer keep its guarantees, because of a failed disk or diverged state. essaimd starts it again.
 *
 * `launchManager` ensures that a directory has at most one manager process.
 */
import path from 'node:path'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { LocalManagerService } from '../../../proto/gen/local.ts'
import { logBestEffortTo } from '../../shared/base/best-effort.ts'
import { systemClock } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { Faults } from '../../shared/base/faults.ts'
import { systemRandom } from '../../shared/base/ids.ts'
import { allowSlowHandshakes } from '../../shared/base/internet.ts'
import { createLogger, type Logger } from '../../shared/base/logger.ts'
import { identify } from '../../shared/base/process-identity.ts'
import { MAX_FAULTS, toFaultReports } from '../../shared/problems/index.ts'
import { createRaftNode } from '../../manager/raft/node.ts'
import { mount, LocalServer, type MountedService } from '../../manager/rpc/index.ts'
import { writeCrashNote } from '../process/crash-note.ts'
import { skipDestructorsAtExit } from '../process/exit.ts'
import { CheckedClock } from '../checked-clock.ts'
import { readManagerConfiguration, toCrashFile, type ManagerConfiguration } from './configuration.ts'
import { ManagerHost } from './host.ts'
import { managerProgramDigest } from './launch.ts'
import { StateBoard } from './state.ts'

interface LocalManagerComponents {
  readonly host: ManagerHost
  readonly board: StateBoard
  readonly faults: Faults
  /** Terminates the process after the response has been sent. */
  exit(options: { readonly transferLeadership: boolean }): void
}

/** Responds to the calls of essaimd on the same machine. */
function localManagerService({ host, board, faults, exit }: LocalManagerComponents): MountedService {
  return mount(LocalManagerService, {
    getState: async () => board.state,
    watch: (_request, sink, call) => board.follow(sink, call.signal),
    unlock: async ({ unlockKey }) => {
      await host.unlock(unlockKey)
      return {}
    },
    getMetrics: async () => host.metrics(),
    getFaults: async () => ({ faults: toFaultReports(faults.list(), true).slice(0, MAX_FAULTS) }),
    getUnlockKey: async () => ({ unlockKey: host.unlockKey() }),
    getIdentity: async () => host.identity(),
    renewCertificate: async () => {
      host.renewCertificate()
      return {}
    },
    stop: async ({ transferLeadership }) => {
      exit({ transferLeadership })
      return {}
    },
    snapshot: async ({ key }, sink, call) => {
      for await (const data of host.snapshot(key, call.signal)) await sink.write({ data })
    },
    leave: async () => {
      await host.leave()
      return {}
    },
  })
}

const EXIT_FATAL = 1

/** Timeout for stopping, because essaimd itself has 5 s to end. */
const STOP_TIMEOUT_MS = 4_000

async function main(): Promise<void> {
  // All files written here are secret. The socket must belong to root alone from the start.
  process.umask(0o077)
  allowSlowHandshakes()
  const { values } = parseArgs({
    options: { config: { type: 'string' }, 'force-new-cluster': { type: 'boolean', default: false } },
  })
  if (values.config === undefined) throw new Error('--config is required')
  const configuration = await readManagerConfiguration(values.config)
  const logger = createLogger({ level: configuration.logLevel })
  logBestEffortTo(logger)
  skipDestructorsAtExit()
  process.on('uncaughtException', (error) => exitWithError(configuration, logger, error))
  await serve(configuration, logger, values['force-new-cluster'])
}

function exitWithError({ pidFile }: ManagerConfiguration, logger: Logger, error: Error): never {
  writeCrashNote(toCrashFile(path.dirname(pidFile)), error)
  logger.error({ error }, 'manager exits')
  process.exit(EXIT_FATAL)
}

async function serve(configuration: ManagerConfiguration, logger: Logger, forceNewCluster: boolean): Promise<void> {
  const clockFile = path.join(path.dirname(configuration.stateDir), 'manager-clock.json')
  const checked = new CheckedClock({ clock: systemClock(), logger }, clockFile)
  const { clock } = checked
  const faults = new Faults({ clock, logger })
  checked.start()
  const board = new StateBoard()
  board.update({ program: managerProgramDigest() })
  mkdirSync(path.dirname(configuration.socketPath), { recursive: true })
  writeFileSync(configuration.pidFile, JSON.stringify(identify(process.pid)))
  const localServer = new LocalServer({ logger, faults }, { socketPath: configuration.socketPath })
  const fatal = (error: Error): void => exitWithError(configuration, logger, error)
  const host = new ManagerHost(
    {
      clock,
      random: systemRandom,
      logger,
      faults,
      board,
      localServer,
      onFatal: fatal,
      createRaft: (settings, stateMachine, events) => createRaftNode({ ...settings, stateMachine, events, logger }),
    },
    configuration,
    { forceNewCluster },
  )
  let ending = false
  const exit = (options: { readonly transferLeadership: boolean }): void => {
    if (ending) return
    ending = true
    clock.after(STOP_TIMEOUT_MS, () => process.exit(EXIT_FATAL))
    void checked.stop()
    void stopAll(host, localServer, configuration, options, logger)
  }
  process.on('SIGTERM', () => exit({ transferLeadership: true }))
  process.on('SIGINT', () => exit({ transferLeadership: true }))
  // Closing the terminal that started essaimd must not end the manager.
  process.on('SIGHUP', () => undefined)
  process.on('unhandledRejection', (error) => fatal(error instanceof Error ? error : new Error(String(error))))
  localServer.add([localManagerService({ host, board, faults, exit })])
  await localServer.start()
  await host.run()
}

async function stopAll(
  host: ManagerHost,
  localServer: LocalServer,
  configuration: ManagerConfiguration,
  options: { readonly transferLeadership: boolean },
  logger: Logger,
): Promise<void> {
  try {
    await host.stop(options)
    await localServer.stop()
    rmSync(configuration.pidFile, { force: true })
  } catch (error) {
    logger.error({ error: messageOf(error) }, 'manager did not stop cleanly')
  }
  process.exit(0)
}

await main()

/**
 * Runs managed plugins with conmon and the OCI runtime. They are not containers of the engine, which needs them before
 * it starts and after it stops.
 *
 *     <exec-root>/plugins/<id>/              the bundle
 *     <exec-root>/plugins/<id>/sockets/      /run/docker/plugins in the plugin
 *     <exec-root>/plugins/<id>/process.json  written last; without it, the start was interrupted
 */
import { chownSync, mkdirSync, readFileSync, statSync } from 'node:fs'
import { copyFile, truncate } from 'node:fs/promises'
import { join, relative, resolve } from 'node:path'
import { sleep, type Clock } from '../../../shared/base/clock.ts'
import { writeDurablySync } from '../../../shared/base/durable-file.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { pathExists } from '../../../shared/base/read-state.ts'
import type { ContainerHost } from '../../contract.ts'
import { refuseSystemDirectory } from '../../create/system-directories.ts'
import { identify, isAlive, signalProcess, type ProcessIdentity } from '../../../runtime/container/index.ts'
import {
  mount,
  MS_BIND,
  MS_NODEV,
  MS_NOEXEC,
  MS_NOSUID,
  MS_REC,
  MS_SHARED,
} from '../../../runtime/layers/linux/syscalls.ts'
import { isInMountTable } from '../../../runtime/layers/overlay-mount.ts'
import { buildSpec } from '../../../runtime/spec/index.ts'
import { statInRoot, withRoot } from '../../../runtime/tree/index.ts'
import type { ActivePlugin } from '../catalog.ts'
import { capabilitiesOf, settingsOf } from './config.ts'
import { rootOf } from './package.ts'
import { removeDirectory, type PluginRecord, type PluginRecords } from './records.ts'
import { toSpecInput, type PluginPaths } from './spec.ts'

/** Time between SIGTERM and SIGKILL, as in Docker. */
const STOP_MS = 10_000
const POLL_MS = 20
/** A longer log becomes `log.1`, and replaces the previous one. */
const MAX_LOG_BYTES = 4 * 1024 * 1024
/** The sockets get their own tmpfs. A plugin could otherwise fill the exec root, and no container would start. */
const SOCKETS_MOUNT_OPTIONS = 'size=4m,nr_inodes=1024,mode=700'

export interface ProcessOptions {
  readonly execRoot: string
  /** Read at each use, because SIGHUP can change the default runtime. */
  readonly host: () => ContainerHost
  readonly clock: Clock
  readonly logger: Logger
}

export class PluginProcesses {
  readonly #options: ProcessOptions
  readonly #records: PluginRecords

  constructor(options: ProcessOptions, records: PluginRecords) {
    this.#options = options
    this.#records = records
  }

  isRunning(id: string): boolean {
    const process = this.#process(id)
    return process !== undefined && isAlive(process)
  }

  /**
   * Starts a plugin, and waits for its socket. A plugin that fails to start is ended.
   *
   * @throws failed-precondition `plugin-not-started`; internal `runtime-refused`; the errors of `toSpecInput`
   */
  async start(record: PluginRecord, timeoutMs: number, signal?: AbortSignal): Promise<void> {
    const { id, name, config } = record
    await this.end(id)
    try {
      await this.#launch(record)
      const listens = (): boolean =>
        withRoot(this.#bundle(id, 'sockets'), (root) => statInRoot(root, config.Interface.Socket))?.isSocket() === true
      await this.#until(() => listens() || !this.isRunning(id), timeoutMs, signal)
      if (listens() && this.isRunning(id)) return
      const what = this.isRunning(id)
        ? `has not created /run/docker/plugins/${config.Interface.Socket} in time`
        : 'has ended'
      throw failedPrecondition('plugin-not-started', `plugin ${name} ${what}: see ${this.#records.path(id, 'log')}`, {
        facts: { status: 500 },
      })
    } catch (error) {
      await this.end(id, 0)
      throw error
    }
  }

  /** Stops a plugin, and removes the leftovers of earlier runs. Its volumes stay mounted. */
  async end(id: string, graceMs = STOP_MS): Promise<void> {
    if (!pathExists(this.#bundle(id))) return
    const process = this.#process(id)
    if (process) {
      signalProcess(process, 'SIGTERM')
      await this.#until(() => !isAlive(process), graceMs)
    }
    for (const runtime of this.#options.host().runtimes) await runtime.destroy(id)
    await removeDirectory(this.#bundle(id))
  }

  async limitLog(id: string): Promise<void> {
    const log = this.#records.path(id, 'log')
    if ((statSync(log, { throwIfNoEntry: false })?.size ?? 0) <= MAX_LOG_BYTES) return
    await truncate(log, MAX_LOG_BYTES)
    // Copy and empty the log instead of renaming it, because conmon keeps it open. conmon appends, so it continues at
    // the start of the emptied file.
    await copyFile(log, `${log}.1`).finally(() => truncate(log))
  }

  describe(record: PluginRecord): ActivePlugin {
    const { id, name, config } = record
    return {
      name,
      capabilities: capabilitiesOf(config),
      address: { root: this.#bundle(id, 'sockets'), socket: config.Interface.Socket },
      locate: (path) => {
        const { root, propagated } = this.#paths(record)
        const below = relative(resolve('/', config.PropagatedMount), path)
        const isPropagated = config.PropagatedMount !== '' && below.split('/')[0] !== '..'
        return isPropagated ? { root: propagated, path: `/${below}` } : { root, path }
      },
    }
  }

  async #launch(record: PluginRecord): Promise<void> {
    const { id, name, config, choices } = record
    const { defaultRuntime: runtime, features } = this.#options.host()
    const paths = this.#paths(record)
    const writable = [paths.sockets, paths.propagated]
    for (const directory of writable)
      mkdirSync(directory, { recursive: true, mode: directory === paths.sockets ? 0o700 : 0o755 })
    mount('tmpfs', paths.sockets, 'tmpfs', MS_NOSUID | MS_NODEV | MS_NOEXEC, SOCKETS_MOUNT_OPTIONS)
    for (const directory of writable) chownSync(directory, config.User.UID, config.User.GID)
    if (config.PropagatedMount !== '') {
      refuseSystemDirectory(paths.root, resolve('/', config.PropagatedMount))
      share(paths.propagated)
    }
    const { spec } = buildSpec(toSpecInput(config, settingsOf(config, choices), paths), features)
    const files = { bundle: this.#bundle(id), exitDirectory: this.#bundle(id), logPath: this.#records.path(id, 'log') }
    const { pid } = await runtime.create({
      id,
      name,
      spec,
      ...files,
      terminal: false,
      stdin: false,
      leaveStdinOpen: false,
    })
    const process = identify(pid)
    await runtime.start(id)
    if (process) writeDurablySync(this.#bundle(id, 'process.json'), JSON.stringify(process))
  }

  #paths(record: PluginRecord): PluginPaths {
    const { id, packageName } = record
    return {
      root: rootOf(this.#records.path(id, packageName), record),
      sockets: this.#bundle(id, 'sockets'),
      propagated: this.#records.path(id, 'propagated-mount'),
      cgroup: join(this.#options.host().cgroupParent, id),
    }
  }

  #bundle(id: string, entry = ''): string {
    return join(this.#options.execRoot, 'plugins', id, entry)
  }

  #process(id: string): ProcessIdentity | undefined {
    const file = this.#bundle(id, 'process.json')
    return pathExists(file) ? (JSON.parse(readFileSync(file, 'utf8')) as ProcessIdentity) : undefined
  }

  async #until(isDone: () => boolean, limitMs: number, signal?: AbortSignal): Promise<void> {
    const { clock } = this.#options
    const endMs = clock.monotonicMs() + limitMs
    while (!isDone() && clock.monotonicMs() < endMs) await sleep(clock, POLL_MS, signal)
  }
}

/** Makes a directory a shared mount, so that the host sees what the plugin mounts below it. */
function share(directory: string): void {
  if (!isInMountTable(directory)) mount(directory, directory, '', MS_BIND, '')
  mount('', directory, '', MS_SHARED | MS_REC, '')
}

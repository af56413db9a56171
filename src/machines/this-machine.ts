/** Carries out the leader's orders on this machine. Each one may be repeated, and may arrive late. */
import { createHash } from 'node:crypto'
import { createReadStream, createWriteStream, mkdirSync, readFileSync } from 'node:fs'
import { mkdtemp, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Readable, Writable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { bestEffort } from '../shared/base/best-effort.ts'
import { sleep, type Clock } from '../shared/base/clock.ts'
import { syncDirectory, writeDurably } from '../shared/base/durable-file.ts'
import { failedPrecondition, invalidArgument, messageOf, systemErrorCode, hasCode } from '../shared/base/errors.ts'
import { SerialQueue } from '../shared/base/lifecycle.ts'
import { runProgram } from '../shared/base/program.ts'
import { listIfPresent, pathExists, readTextIfPresent } from '../shared/base/read-state.ts'
import { toPlainText } from '../shared/base/safe-text.ts'
import type { MachineOrder, OwnReport } from '../shared/peer/calls/machines.ts'
import type { Peers } from '../shared/peer/index.ts'
import { DOWNLOAD, formatUnit, PACK, PREPARE, SWITCH } from './scripts.ts'
import { STORED, TRANSITIONS, type UpgradeState } from './states.ts'

/** Has a directory for the current upgrade, and the packages that pass through this node. */
const HOME = '/var/lib/essaim-packages'
const UNIT = 'essaim-upgrade.service'
const UNIT_FILE = `/etc/systemd/system/${UNIT}`
const SCRIPT_TIMEOUT_MS = 15 * 60_000
const SYSTEMD_TIMEOUT_MS = 60_000
/** Several times the size of an uncompressed package. */
const MAX_PACKAGE_BYTES = 1 << 30
/** A first start may fail while the daemon still repairs its networks. */
const PROBE_ATTEMPTS = 3
const PROBE_PAUSE_MS = 2_000
const ARCHITECTURE = process.arch === 'x64' ? 'amd64' : process.arch

export interface MachineComponents {
  readonly clock: Clock
  readonly peers: Pick<Peers, 'stream'>
  /** False if essaimd runs from a checkout. */
  readonly hasPackage: boolean
  /** Aborts when the daemon stops. */
  readonly signal: AbortSignal
  proxyProblem(): Promise<string>
  /** Rejects with the reason if this node cannot start a container. */
  probe(): Promise<void>
}

export class ThisMachine {
  readonly #components: MachineComponents
  readonly #orders = new SerialQueue()
  /** Work on large files, so that it cannot fill the disk or be removed under its hands. */
  readonly #files = new SerialQueue()
  #preparing: { readonly id: string; failure?: string } | undefined
  /** The upgrade that this process has ordered. So it is the old daemon, which must not be taken for the new one. */
  #replacedBy = ''
  #rebootFailure = ''
  /** Whether this process, as the new daemon, can start containers. */
  #probing: { readonly id: string; hasPassed: boolean } | undefined

  constructor(components: MachineComponents) {
    this.#components = components
  }

  obey(order: MachineOrder): Promise<OwnReport> {
    return this.#orders.run(async () => {
      if (hasSystemd() && order.order === 'reboot') await this.#reboot(order)
      else if (hasSystemd() && this.#components.hasPackage) await this.#upgrade(order)
      return this.#report(order.id)
    })
  }

  /** Stores a package that a user sends. It replaces an earlier one of its architecture. */
  receive(source: Readable): Promise<{ architecture: string; digest: string }> {
    return this.#inScratch(async (directory) => {
      const file = join(directory, 'new.deb')
      const digest = await save(source, file)
      const args = ['--show', '--showformat', '${Package} ${Architecture}', file]
      const { stdout } = await runProgram('dpkg-deb', args, { timeoutMs: SYSTEMD_TIMEOUT_MS, anyExitCode: true })
      const architecture = /^essaim (amd64|arm64)$/.exec(stdout)?.[1]
      if (architecture === undefined)
        throw invalidArgument('bad-package', 'the file is not a Debian package such as essaim_VERSION_amd64.deb')
      await rename(file, uploadOf(architecture))
      return { architecture, digest }
    })
  }

  sendUpload(architecture: string, target: Writable): Promise<void> {
    return pipeline(createReadStream(uploadOf(architecture)), target)
  }

  /**
   * Packs the installed package, and then opens the stream.
   * @throws failed-precondition `no-package`
   */
  async sendInstalled(open: () => Writable): Promise<void> {
    if (!this.#components.hasPackage)
      throw failedPrecondition('no-package', 'the manager was not installed from a Debian package')
    await this.#inScratch(async (directory) => {
      await this.#run(directory, PACK, 'old.deb')
      await pipeline(createReadStream(join(directory, 'old.deb')), open())
    })
  }

  async #upgrade(request: MachineOrder): Promise<void> {
    const { id, order, timeoutMs } = request
    const directory = join(HOME, id)
    const state = this.#stateOf(id)
    const next = TRANSITIONS[order]?.[state]
    if (order === 'prepare' && state === 'none') this.#startPreparing(request)
    if (state === 'waiting' && this.#probing?.id !== id) this.#startProbing(id)
    if (order === 'clean')
      void bestEffort('delete the files of an upgrade', () => this.#files.run(() => clean(Number(id), true)))
    if (next === 'ordered') {
      await writeDurably(join(directory, 'limit'), String(Math.ceil(timeoutMs / 1_000)))
      this.#replacedBy = id
    }
    if (next !== undefined) {
      await rename(join(directory, state), join(directory, next)).catch((error: unknown) => {
        // The unit's script may have been first.
        if (systemErrorCode(error) !== 'ENOENT') throw error
      })
      await syncDirectory(directory)
    }
    // Do this even for a `report` order: the daemon may have died after the rename, before it started the unit.
    if (['ordered', 'undoing'].includes(this.#stateOf(id))) await systemctl('start', '--no-block', UNIT)
  }

  #startPreparing(order: MachineOrder): void {
    const preparing: { readonly id: string; failure?: string } = (this.#preparing = { id: order.id })
    this.#files
      .run(() => this.#prepare(order))
      .catch((error: unknown) => {
        preparing.failure = hasCode(error, 'program-failed') ? String(error.facts['reason']) : messageOf(error)
      })
  }

  async #prepare({ id, upgrade }: MachineOrder): Promise<void> {
    if (listUpgrades().some((other) => other > Number(id)))
      throw failedPrecondition('late-order', 'a later upgrade has begun')
    await clean(Number(id), false)
    const directory = join(HOME, id)
    mkdirSync(directory, { recursive: true, mode: 0o700 })
    const { repository, files = [], version = '' } = upgrade ?? {}
    const file = files.find(({ architecture }) => architecture === ARCHITECTURE)
    if (repository) await this.#run(directory, DOWNLOAD, repository.url, repository.key, version)
    else if (file === undefined) throw failedPrecondition('no-package', `there is no package for ${ARCHITECTURE}`)
    else if ((await this.#fetch(file.nodeId, join(directory, 'new.deb'))) !== file.digest)
      throw failedPrecondition('bad-package', 'the package has arrived incomplete or changed')
    const [found = '', same] = (await this.#run(directory, PREPARE)).trim().split(' ')
    await writeDurably(join(directory, 'version'), found)
    // Builds of a checkout have the same version, so a file is installed in any case.
    if (repository && same) return writeDurably(join(directory, 'unneeded'), '')
    await this.#run(directory, `${PACK}\nsync old.deb new.deb`, 'old.deb')
    // eslint-disable-next-line essaim/no-discarded-errors -- every error fails the probe
    const outcome = await this.#components.probe().then(
      () => 'passed',
      () => 'failed',
    )
    await writeDurably(join(directory, 'probe'), outcome)
    await writeDurably(join(directory, 'switch.sh'), SWITCH)
    await writeDurably(UNIT_FILE, formatUnit(join(directory, 'switch.sh')), 0o644)
    await systemctl('enable', UNIT)
    await writeDurably(join(directory, 'prepared'), '')
  }

  /** Rolls back to the old package if this version can start no container, although the old one could. */
  #startProbing(id: string): void {
    const directory = join(HOME, id)
    const probing = { id, hasPassed: !this.#couldStartContainers(directory) }
    this.#probing = probing
    if (probing.hasPassed) return
    const rollBack = async (error: unknown): Promise<void> => {
      if (this.#components.signal.aborted) return
      await writeDurably(join(directory, 'reason'), `the new version cannot start containers: ${messageOf(error)}`)
      await rename(join(directory, 'waiting'), join(directory, 'undoing'))
    }
    // The unit rolls back after its timeout in any case.
    void bestEffort('roll back the upgrade', () =>
      this.#probeWithRetries().then(() => (probing.hasPassed = true), rollBack),
    )
  }

  #couldStartContainers(directory: string): boolean {
    return readFileSync(join(directory, 'probe'), 'utf8') === 'passed'
  }

  async #probeWithRetries(): Promise<void> {
    for (let attempt = 1; ; attempt += 1) {
      try {
        await this.#components.probe()
        return
      } catch (error) {
        if (attempt === PROBE_ATTEMPTS) throw error
        await sleep(this.#components.clock, PROBE_PAUSE_MS, this.#components.signal)
      }
    }
  }

  /** Copies the package that a user has sent to a node, and returns its digest. */
  async #fetch(nodeId: string, target: string): Promise<string> {
    const limit = AbortSignal.timeout(SCRIPT_TIMEOUT_MS)
    const signal = AbortSignal.any([this.#components.signal, limit])
    try {
      const request = { architecture: ARCHITECTURE as 'amd64' }
      const source = await this.#components.peers.stream(nodeId, 'machine.upload', request, { signal })
      return await save(source, target).finally(() => source.destroy())
    } catch (cause) {
      const why = limit.aborted ? `it took more than ${SCRIPT_TIMEOUT_MS / 60_000} minutes` : messageOf(cause)
      throw failedPrecondition('no-package', `the package could not be copied from the manager: ${why}`, { cause })
    }
  }

  async #reboot({ bootId }: MachineOrder): Promise<void> {
    if (bootId !== readBootId()) return
    await systemctl('reboot').catch((error: unknown) => (this.#rebootFailure = messageOf(error)))
  }

  #stateOf(id: string): UpgradeState {
    const stored = STORED.find((state) => pathExists(join(HOME, id, state)))
    if (stored) return stored === 'waiting' && this.#replacedBy === id ? 'installing' : stored
    if (this.#preparing?.id !== id) return 'none'
    return this.#preparing.failure === undefined ? 'preparing' : 'failed'
  }

  async #report(id: string): Promise<OwnReport> {
    const read = (name: string): string => readTextIfPresent(join(HOME, id, name)) ?? ''
    const cut = (text: string): string => toPlainText(text).trim().slice(0, 400)
    const stored = this.#stateOf(id)
    // The leader keeps a version only in the state `waiting`. So the probe also counts with a leader that does not know
    // it.
    const isProbing = stored === 'waiting' && !(this.#probing?.id === id && this.#probing.hasPassed)
    const state = isProbing ? 'installing' : stored
    return {
      state,
      error: cut(state === 'failed' ? (this.#preparing?.failure ?? '') : read('reason') || this.#rebootFailure),
      version: read('version'),
      bootId: readBootId(),
      uptimeMs: process.uptime() * 1_000,
      proxyProblem: cut(await this.#components.proxyProblem()),
      needsReboot: pathExists('/run/reboot-required'),
      hasSystemd: hasSystemd(),
      hasPackage: this.#components.hasPackage,
    }
  }

  async #run(directory: string, script: string, ...args: readonly string[]): Promise<string> {
    const options = { timeoutMs: SCRIPT_TIMEOUT_MS, signal: this.#components.signal }
    return (await runProgram('sh', ['-ec', `cd "$0"\n${script}`, directory, ...args], options)).stdout
  }

  #inScratch<T>(work: (directory: string) => Promise<T>): Promise<T> {
    return this.#files.run(async () => {
      // A daemon that was killed may have left some.
      const scratch = join(HOME, 'scratch')
      await rm(scratch, { recursive: true, force: true })
      mkdirSync(scratch, { recursive: true, mode: 0o700 })
      const directory = await mkdtemp(`${scratch}/`)
      return work(directory).finally(() => rm(scratch, { recursive: true, force: true }))
    })
  }
}

/** The nodes of the quick start and of tests share a machine. They have their own /run, so they never reboot it. */
const hasSystemd = (): boolean => pathExists('/run/systemd/system')
const readBootId = (): string => readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim()
const uploadOf = (architecture: string): string => join(HOME, `${architecture}.deb`)
const systemctl = (...args: readonly string[]) => runProgram('systemctl', args, { timeoutMs: SYSTEMD_TIMEOUT_MS })
const listUpgrades = (): readonly number[] => listIfPresent(HOME).map(Number).filter(Number.isInteger)

/**
 * Removes the upgrades up to this id. With `isLast`, also removes their shared files, unless a later upgrade has begun.
 */
async function clean(id: number, isLast: boolean): Promise<void> {
  for (const other of listUpgrades()) if (other <= id) await rm(join(HOME, String(other)), { recursive: true })
  if (!isLast || listUpgrades().length > 0) return
  if (pathExists(UNIT_FILE)) await systemctl('disable', UNIT)
  for (const file of [UNIT_FILE, uploadOf('amd64'), uploadOf('arm64')]) await rm(file, { force: true })
}

/** Returns the SHA-256 of the written data. */
async function save(source: Readable, file: string): Promise<string> {
  const hash = createHash('sha256')
  let bytes = 0
  async function* count(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
    for await (const chunk of chunks) {
      if ((bytes += chunk.length) > MAX_PACKAGE_BYTES)
        throw invalidArgument('bad-package', 'the package has more than 1 GiB')
      hash.update(chunk)
      yield chunk
    }
  }
  await pipeline(source, count, createWriteStream(file))
  return hash.digest('hex')
}

/** Lists the devices that the CDI files of this node describe. */
import { readdir, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import pLimit from 'p-limit'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import {
  requestText,
  selectDevices,
  type RequestedDevices,
  type DevicesByKind,
} from '../../shared/base/device-requests.ts'
import { invalidArgument, messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import type { ContainerEdits, SpecFile } from './spec-file.ts'

/** Vendors' tools write their files at boot, possibly after the daemon has started and into a new directory. */
const POLL_PERIOD_MS = 10_000
/** Larger files are invalid. A file for eight GPUs has about 40 KiB. */
const FILE_LIMIT_BYTES = 1024 * 1024

export interface DeviceListing {
  readonly devices: readonly { readonly kind: string; readonly name: string }[]
  /** One line for each file or device that is ignored. */
  readonly problems: readonly string[]
}

interface Device {
  readonly kind: string
  readonly name: string
  readonly path: string
  /** The file's edits, followed by the device's edits. */
  readonly edits: readonly ContainerEdits[]
}

interface CachedFile {
  /** Differs when the file has changed. */
  readonly stamp: string
  readonly content: Promise<SpecFile>
}

export class DeviceCatalog {
  readonly #directories: readonly string[]
  readonly #oneAtATime = pLimit(1)
  #files: ReadonlyMap<string, CachedFile> = new Map()
  /** By full name. */
  #devices: ReadonlyMap<string, Device> = new Map()
  #timer: Timer | undefined
  #onChange: () => void = () => undefined

  /** @param directories if two directories describe the same device, the later one is used */
  constructor(directories: readonly string[]) {
    this.#directories = directories
  }

  /** Calls `onChange` whenever devices have appeared or disappeared, until `stop`. */
  watch(clock: Clock, onChange: () => void): void {
    this.#onChange = onChange
    this.#timer ??= clock.every(POLL_PERIOD_MS, () => void this.list())
  }

  stop(): void {
    this.#timer?.clear()
    this.#timer = undefined
  }

  /** Reads the files that have changed, and returns all devices. Never rejects. */
  list(): Promise<DeviceListing> {
    return this.#oneAtATime(async () => {
      const problems: string[] = []
      const before = [...this.#devices.keys()].join()
      this.#devices = devicesOf(await this.#readFiles(problems), problems)
      if ([...this.#devices.keys()].join() !== before) this.#onChange()
      return { devices: [...this.#devices.values()], problems }
    })
  }

  /**
   * Returns the edits that give the requested devices to a container.
   *
   * @throws invalid-argument `no-such-device`
   */
  async editsFor(requests: readonly RequestedDevices[]): Promise<readonly ContainerEdits[]> {
    if (requests.length === 0) return []
    const { devices, problems } = await this.list()
    const groups = [...Map.groupBy(devices, ({ kind }) => kind)]
    const byKind: DevicesByKind = new Map(groups.map(([kind, group]) => [kind, group.map(({ name }) => name)]))
    const names = requests.flatMap((request) => selectDevices(request, byKind) ?? this.#refuse(request, problems))
    return [...new Set(names.flatMap((name) => this.#devices.get(name)?.edits ?? []))]
  }

  #refuse(request: RequestedDevices, problems: readonly string[]): never {
    const requested = `${requestText(request)}${request.count > 1 ? ` (${request.count} of them)` : ''}`
    const known = `the files in ${this.#directories.join(', ')} describe ${[...this.#devices.keys()].join(', ') || 'no device'}`
    const message = [`CDI device injection failed: unresolvable CDI devices ${requested}`, known, ...problems].join(
      '; ',
    )
    throw invalidArgument('no-such-device', message)
  }

  async #readFiles(problems: string[]): Promise<ReadonlyMap<string, SpecFile>> {
    const note = (path: string, error: unknown): readonly never[] => {
      if (systemErrorCode(error) !== 'ENOENT') problems.push(`${path} is ignored: ${messageOf(error)}`)
      return []
    }
    const cache = new Map<string, CachedFile>()
    const files = new Map<string, SpecFile>()
    for (const directory of this.#directories) {
      for (const path of await specPaths(directory).catch((error: unknown) => note(directory, error))) {
        try {
          const file = await this.#cached(path)
          cache.set(path, file)
          files.set(path, await file.content)
        } catch (error) {
          // A system error may be temporary, so the file is read again next time.
          if (error instanceof Error && 'errno' in error) cache.delete(path)
          note(path, error)
        }
      }
    }
    this.#files = cache
    return files
  }

  async #cached(path: string): Promise<CachedFile> {
    const facts = await stat(path)
    if (!facts.isFile() || facts.size > FILE_LIMIT_BYTES)
      throw invalidArgument('bad-cdi-file', `a regular file of at most ${FILE_LIMIT_BYTES} bytes is expected`)
    const stamp = `${facts.ino} ${facts.size} ${facts.ctimeMs}`
    const known = this.#files.get(path)
    if (known?.stamp === stamp) return known
    // The parser is loaded on demand, because most nodes have no such files.
    const { readSpecFile } = await import('./spec-file.ts')
    return { stamp, content: readSpecFile(path) }
  }
}

async function specPaths(directory: string): Promise<readonly string[]> {
  const names = (await readdir(directory)).filter((name) => /\.(json|yaml)$/.test(name))
  return names.sort().map((name) => join(directory, name))
}

/** Returns the devices by full name. A device that one directory describes twice is ambiguous, and is left out. */
function devicesOf(files: ReadonlyMap<string, SpecFile>, problems: string[]): ReadonlyMap<string, Device> {
  const all = [...files].flatMap(([path, { kind, devices, containerEdits: common = {} }]) =>
    devices.map(({ name, containerEdits = {} }): Device => ({ kind, name, path, edits: [common, containerEdits] })),
  )
  const devices = new Map<string, Device>()
  for (const [fullName, group] of Map.groupBy(all, ({ kind, name }) => `${kind}=${name}`)) {
    const [last, other] = group.reverse() as [Device, ...Device[]]
    if (other === undefined || dirname(other.path) !== dirname(last.path)) devices.set(fullName, last)
    else problems.push(`${fullName} is ignored: both ${other.path} and ${last.path} describe it`)
  }
  return devices
}

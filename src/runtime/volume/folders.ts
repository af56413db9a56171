/**
 * Stores volumes on disk. Plugins allow any name, so the folder of a plugin's volume is `_` and the hash of its name.
 *
 *     <data-root>/volumes/<name>/_data        content that containers see
 *     <data-root>/volumes/<name>/volume.json  written last and synced; a folder without it is not a volume
 */
import { hash } from 'node:crypto'
import { chmodSync, mkdirSync, readFileSync, readdirSync, realpathSync } from 'node:fs'
import { mkdir, rename } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '../../base/clock.ts'
import { writeDurably } from '../../base/durable-file.ts'
import { invalidArgument, messageOf } from '../../base/errors.ts'
import { newLocalId } from '../../base/ids.ts'
import type { Logger } from '../../base/logger.ts'
import { mayHang, runFileJob } from '../file-jobs/index.ts'
import { mountPointsBelow } from '../layers/overlay-mount.ts'
import { deleteTree } from '../tree/index.ts'
import type { ExternalVolume } from './contract.ts'

const NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]*$/
/** Maximum length of a volume name, which is also a folder name. */
const LONGEST_NAME = 255

export interface VolumeRecord {
  readonly name: string
  readonly createdAt: string
  readonly labels: Readonly<Record<string, string>>
  /** Driver options; null when there are none. */
  readonly options: Readonly<Record<string, string>> | null
  /** Only for the volume of a plugin. */
  readonly external?: ExternalVolume | undefined
}

export class VolumeFolders {
  readonly #root: string
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #background = new Set<Promise<void>>()

  constructor({
    dataRoot,
    clock,
    logger,
  }: {
    readonly dataRoot: string
    readonly clock: Clock
    readonly logger: Logger
  }) {
    this.#clock = clock
    this.#root = join(dataRoot, 'volumes')
    this.#logger = logger
  }

  *load(): Generator<VolumeRecord> {
    mkdirSync(this.#root, { recursive: true, mode: 0o701 })
    for (const name of readdirSync(this.#root)) {
      const folder = join(this.#root, name)
      const record = name.startsWith('.') ? undefined : readRecord(join(folder, 'volume.json'))
      if (typeof record?.name === 'string' && this.folderOf(record) === folder) yield record
      // A name with a leading dot is a removed volume. A folder with data but without a record belongs to the user, who
      // may have restored it by hand. It becomes a volume when a volume with this name is created.
      else if (name.startsWith('.')) this.#deleteInBackground(folder)
      else if (NAME.test(name)) this.#logger.warn({ volume: name }, 'ignoring a volume folder without a record')
    }
  }

  async stop(): Promise<void> {
    await Promise.all(this.#background)
  }

  folderOf({ name, external }: VolumeRecord): string {
    return join(this.#root, external ? `_${hash('sha256', name)}` : name)
  }

  async make(record: VolumeRecord): Promise<void> {
    const folder = this.folderOf(record)
    await mkdir(folder, { recursive: true, mode: 0o701 })
    mkdirSync(join(folder, '_data'), { recursive: true, mode: 0o755 })
    chmodSync(join(folder, '_data'), 0o755)
    await writeDurably(join(folder, 'volume.json'), JSON.stringify(record))
  }

  /** Renames the folder first, so that a crash leaves either the whole volume or none of it. */
  async delete(record: VolumeRecord): Promise<void> {
    const folder = this.folderOf(record)
    await unmountAllIn(folder, this.#clock)
    const away = join(this.#root, `.removed-${newLocalId().slice(0, 16)}`)
    await rename(folder, away)
    this.#deleteInBackground(away)
  }

  #deleteInBackground(path: string): void {
    const deletion = deleteTree(path).catch((error: unknown) => {
      this.#logger.warn(
        { path, error: messageOf(error) },
        'a removed volume could not be deleted; the next start tries again',
      )
    })
    this.#background.add(deletion)
    void deletion.finally(() => this.#background.delete(deletion))
  }
}

/** Unmounts everything in a volume's folder. The outermost mount goes first, which also detaches the mounts in it. */
export async function unmountAllIn(folder: string, clock: Clock): Promise<void> {
  const real = realpathSync(folder)
  const outermost = (): string | undefined => mountPointsBelow(real).toSorted()[0]
  for (let path = outermost(); path !== undefined; path = outermost())
    await runFileJob('unmount', path, { mayHang: mayHang(path), clock })
}

/** @throws invalid-argument `bad-volume-name` */
export function checkName(name: string): void {
  if (NAME.test(name) && name.length > 1 && name.length <= LONGEST_NAME) return
  if (name.length === 1)
    throw invalidArgument(
      'bad-volume-name',
      'volume name is too short, names should be at least two alphanumeric characters',
    )
  throw invalidArgument(
    'bad-volume-name',
    `create ${name}: "${name}" includes invalid characters for a local volume name, ` +
      'only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. If you intended to pass a host directory, use absolute path',
  )
}

function readRecord(path: string): VolumeRecord | undefined {
  try {
    return JSON.parse(readFileSync(path, 'utf8')) as VolumeRecord
  } catch {
    return undefined
  }
}

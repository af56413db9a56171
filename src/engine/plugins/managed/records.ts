/**
 * The installed plugins on disk. A plugin exists when its record exists, and an upgrade happens when the record names
 * the new package.
 *
 *     <data-root>/plugins/<id>/plugin.json        the record
 *     <data-root>/plugins/<id>/package-<random>/  see package.ts
 *     <data-root>/plugins/<id>/propagated-mount/  outlives upgrades; volume plugins keep data here
 *     <data-root>/plugins/<id>/log
 */
import { mkdirSync, readdirSync, realpathSync } from 'node:fs'
import { join } from 'node:path'
import { bestEffort } from '../../../shared/base/best-effort.ts'
import { removeDurably, writeDurably } from '../../../shared/base/durable-file.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { newLocalId, shortId } from '../../../shared/base/ids.ts'
import { requireIntact, type RecordQuarantine } from '../../../shared/base/quarantine.ts'
import { listIfPresent, pathExists, readRecord } from '../../../shared/base/read-state.ts'
import { detachMount } from '../../../runtime/container/index.ts'
import { mountPointsBelow } from '../../../runtime/layers/index.ts'
import { syncFilesystem } from '../../../runtime/layers/linux/syscalls.ts'
import { deleteTree } from '../../../runtime/tree/index.ts'
import type { Choices } from './config.ts'
import type { Package } from './package.ts'

const RECORD = 'plugin.json'
const PACKAGE_PREFIX = 'package-'

export interface PluginRecord extends Package {
  readonly id: string
  /** With its tag. */
  readonly name: string
  /** Where the package was pulled from. */
  readonly remote?: string
  readonly packageName: string
  readonly choices: Choices
  readonly enabled: boolean
}

export class PluginRecords {
  readonly #root: string
  readonly #records = new Map<string, PluginRecord>()

  constructor(dataRoot: string) {
    this.#root = join(dataRoot, 'plugins')
  }

  /**
   * Reads the records, and deletes the leftovers of interrupted changes. `adopt` also gets records that leave the
   * quarantine.
   */
  async load(quarantine: RecordQuarantine, adopt: (record: PluginRecord) => void): Promise<void> {
    const ids = listIfPresent(this.#root).filter((name) => /^[0-9a-f]{64}$/.test(name))
    // A directory with config.json is a plugin of a dockerd that has used this data root.
    for (const id of ids.filter((each) => !pathExists(this.path(each, 'config.json')))) {
      const path = this.path(id, RECORD)
      const subject = { name: `plugin ${shortId(id)}`, path, fix: 'delete that file and install the plugin again' }
      await quarantine.loadAsync(id, subject, async () => {
        const record = requireIntact(readRecord(path, (text) => parseRecord(text, id)))
        if (record) this.#records.set(id, record)
        await bestEffort('delete the old files of a plugin', () => this.#tidy(id))
        if (record) adopt(record)
      })
    }
  }

  all(): readonly PluginRecord[] {
    return [...this.#records.values()]
  }

  path(id: string, entry = ''): string {
    return join(this.#root, id, entry)
  }

  async put(record: PluginRecord): Promise<void> {
    await writeDurably(this.path(record.id, RECORD), JSON.stringify(record))
    this.#records.set(record.id, record)
  }

  /**
   * Stores a record with a new package, which `fill` writes into an empty directory. A failure changes nothing.
   *
   * @throws failed-precondition `plugin-mount-left` if a mount remains in the directory to delete
   */
  async putWithPackage(
    record: Omit<PluginRecord, keyof Package | 'packageName'>,
    fill: (directory: string) => Promise<Package>,
  ): Promise<void> {
    const packageName = PACKAGE_PREFIX + shortId(newLocalId())
    const directory = this.path(record.id, packageName)
    mkdirSync(directory, { recursive: true, mode: 0o700 })
    try {
      const filled = await fill(directory)
      await syncFilesystem(directory)
      await this.put({ ...record, ...filled, packageName })
    } finally {
      await this.#tidy(record.id)
    }
  }

  /** @throws failed-precondition `plugin-mount-left` if a mount remains in the directory to delete */
  async remove(id: string): Promise<void> {
    await removeDurably(this.path(id, RECORD))
    this.#records.delete(id)
    await this.#tidy(id)
  }

  /** Deletes the files that no record refers to. */
  async #tidy(id: string): Promise<void> {
    const current = this.#records.get(id)?.packageName
    const isOld = (name: string): boolean => name.startsWith(PACKAGE_PREFIX) && name !== current
    const unused = current === undefined ? [''] : readdirSync(this.path(id)).filter(isOld)
    for (const entry of unused) await removeDirectory(this.path(id, entry))
  }
}

function parseRecord(text: string, id: string): PluginRecord | undefined {
  const record = JSON.parse(text) as PluginRecord
  return record.id === id && record.packageName.startsWith(PACKAGE_PREFIX) ? record : undefined
}

/**
 * Unmounts and deletes a directory. It never deletes through a mount, which may be a user's network storage.
 *
 * @throws failed-precondition `plugin-mount-left` if a mount remains in the directory to delete
 */
export async function removeDirectory(directory: string): Promise<void> {
  if (!pathExists(directory)) return
  const real = realpathSync(directory)
  for (const path of mountPointsBelow(real)) detachMount(path)
  const [left] = mountPointsBelow(real)
  if (left !== undefined)
    throw failedPrecondition('plugin-mount-left', `cannot delete ${directory}: ${left} is still mounted`)
  await deleteTree(real)
}

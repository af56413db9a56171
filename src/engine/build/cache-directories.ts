/**
 * Directories that are kept between builds. There are two kinds: directories of `RUN --mount=type=cache`, where package
 * managers keep their downloads, and build contexts from BuildKit's clients, which then send only changed files.
 *
 * <root>/<hash of id>/data        the directory itself
 * <root>/<hash of id>/cache.json  id, times, number of uses
 *
 * Builds do not sync what they write, so a power cut can leave empty files. A cache mount is therefore marked before
 * each use, synced in the background, and dropped if it is still marked after a boot. A context's owner checks it
 * itself.
 */
import { createHash } from 'node:crypto'
import { chmodSync, chownSync, mkdirSync, readdirSync, renameSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { KeyedQueue } from '../../shared/base/lifecycle.ts'
import type { BuildCacheRecord } from '../../shared/api-types/system.ts'
import { syncFilesystem, treeSize } from '../../runtime/layers/index.ts'
import { currentBootId } from '../../shared/base/process-identity.ts'
import { pathExists, readRecord } from '../../shared/base/read-state.ts'
import type { BuildCachePrune, BuildCachePruneReport } from './contract.ts'
import { deleteTree } from '../../runtime/tree/index.ts'

export interface CacheRequest {
  readonly id: string
  /** See `BuildConfinement`. */
  readonly scope?: string | undefined
  /** `context`: files that a client sent. Default: `mount`. */
  readonly holds?: 'mount' | 'context'
  /** The behaviour if the directory is in use. `shared`: use it too. `private`: create another one. `locked`: wait. */
  readonly sharing: 'shared' | 'private' | 'locked'
  readonly mode: number
  readonly uid: number
  readonly gid: number
  /** Fills a new cache's directory. */
  readonly seed?: (directory: string) => Promise<void>
}

interface CacheFacts {
  readonly id: string
  readonly scope?: string | undefined
  readonly holds?: 'mount' | 'context'
  readonly createdMs: number
  readonly usedMs: number
  readonly uses: number
  /** The boot of the last use. */
  readonly bootId?: string
  /** All files have reached the disk since the last use. */
  readonly isSynced?: true
  /** Set by `retire`. */
  readonly isRetired?: true
}

/**
 * Number of contexts to keep. Beyond it, the least recently used are removed. Enough for the projects of a small team.
 */
const KEPT_CONTEXTS = 20

/** Syncing the whole file system is slow. It starts when no cache mount has been released for this long. */
const SYNC_AFTER_MS = 10_000

/** Suffix of a directory that is being deleted. */
const REMOVING_SUFFIX = '.gone'

export class CacheDirectories {
  readonly #root: string
  readonly #clock: Clock
  /** Number of users of each directory. */
  readonly #users = new Map<string, number>()
  readonly #locks = new KeyedQueue()
  readonly #seeding = new KeyedQueue()
  readonly #bootId: string
  /** Undefined unless the directories outlive this process. */
  #syncing: Promise<void> | undefined
  #syncTimer: Timer | undefined

  constructor(root: string, clock: Clock, bootId = currentBootId()) {
    this.#bootId = bootId
    this.#root = root
    this.#clock = clock
  }

  async start(): Promise<void> {
    mkdirSync(this.#root, { recursive: true, mode: 0o700 })
    for (const name of readdirSync(this.#root))
      if (name.endsWith(REMOVING_SUFFIX) || !this.#isIntact(name)) await this.#remove(name)
    this.#syncing = Promise.resolve()
    this.#syncSoon()
  }

  /** Waits for a running sync, and starts no more. */
  async stop(): Promise<void> {
    this.#syncTimer?.clear()
    await this.#syncing
    this.#syncing = undefined
  }

  #isIntact(name: string): boolean {
    const facts = this.#facts(name)
    return facts?.holds === 'context' || facts?.isSynced === true || facts?.bootId === this.#bootId
  }

  #syncSoon(): void {
    if (this.#syncing === undefined) return
    this.#syncTimer?.clear()
    this.#syncTimer = this.#clock.after(SYNC_AFTER_MS, () => {
      // After a failure, the directories stay marked.
      this.#syncing = this.#syncing?.then(() => bestEffort('sync the build caches', () => this.#sync()))
    })
  }

  async #sync(): Promise<void> {
    const marked = this.#listIdle().filter(({ facts }) => facts.holds !== 'context' && facts.isSynced !== true)
    if (marked.length === 0) return
    await syncFilesystem(this.#root)
    for (const { name, facts } of marked) {
      const wasUsedMeanwhile = !isDeepStrictEqual(this.#facts(name), facts)
      if (!wasUsedMeanwhile)
        writeFileSync(join(this.#root, name, 'cache.json'), JSON.stringify({ ...facts, isSynced: true }))
    }
  }

  /** The mark must reach the disk before the build's first write does. */
  async #syncMark(name: string): Promise<void> {
    await using file = await open(join(this.#root, name, 'cache.json'))
    await file.sync()
  }

  /** Returns the directories that no build uses, the most recently used first. */
  #listIdle(): readonly { readonly name: string; readonly facts: CacheFacts }[] {
    const names = readdirSync(this.#root).filter((name) => !name.endsWith(REMOVING_SUFFIX) && !this.#users.has(name))
    const directories = names.flatMap((name) => {
      const facts = this.#facts(name)
      return facts === undefined ? [] : { name, facts }
    })
    return directories.sort((a, b) => b.facts.usedMs - a.facts.usedMs)
  }

  /** Removes the least recently used directory, if its last use began before this time. Returns whether it did. */
  async removeOldest(beforeMs: number): Promise<boolean> {
    const oldest = this.#listIdle().at(-1)
    if (oldest === undefined || oldest.facts.usedMs >= beforeMs) return false
    await this.#remove(oldest.name)
    return true
  }

  /** Returns a directory and the function that releases it. With `locked`, waits until the directory is free. */
  async take(
    request: CacheRequest,
    signal: AbortSignal,
  ): Promise<{ readonly directory: string; readonly release: () => void }> {
    const unlock =
      request.sharing === 'locked' ? await this.#lock(nameOf(request.id, request), signal) : () => undefined
    const isFree = (id: string): boolean => !this.#users.has(nameOf(id, request))
    let id = request.id
    for (let other = 1; request.sharing === 'private' && !isFree(id); other += 1) id = `${request.id} (${other})`
    const name = nameOf(id, request)
    this.#users.set(name, (this.#users.get(name) ?? 0) + 1)
    const release = (): void => {
      const left = (this.#users.get(name) ?? 1) - 1
      if (left > 0) this.#users.set(name, left)
      else this.#users.delete(name)
      unlock()
      if (request.holds !== 'context') this.#syncSoon()
    }
    try {
      if (request.holds === 'context' && !this.#isReusable(name)) await this.#remove(name)
      await this.#seeding.run(name, async () => {
        await this.#maybeSeed(name, request)
        this.#recordUse(name, id, request)
      })
      if (request.holds === 'context') await this.#removeOldContexts()
      else await this.#syncMark(name)
    } catch (error) {
      release()
      throw error
    }
    return { directory: join(this.#root, name, 'data'), release }
  }

  /**
   * Makes sure that a taken context's directory is never filled again. Call it before a process gets to see the
   * directory. The process can pass a descriptor of it to another process that outlives the build, and would then read
   * later contexts.
   */
  retire(directory: string): void {
    const name = basename(dirname(directory))
    writeFileSync(join(this.#root, name, 'cache.json'), JSON.stringify({ ...this.#facts(name), isRetired: true }))
  }

  async keepScopes(scopes: readonly string[]): Promise<void> {
    for (const name of readdirSync(this.#root).filter((each) => !each.endsWith(REMOVING_SUFFIX))) {
      const scope = this.#facts(name)?.scope
      if (scope !== undefined && !scopes.includes(scope) && !this.#users.has(name)) await this.#remove(name)
    }
  }

  #isReusable(name: string): boolean {
    const facts = this.#facts(name)
    return facts !== undefined && facts.isRetired !== true
  }

  /** Waits for the lock. @returns the function that unlocks it */
  async #lock(id: string, signal: AbortSignal): Promise<() => void> {
    const turn = Promise.withResolvers<undefined>()
    const end = Promise.withResolvers<undefined>()
    void this.#locks.run(id, () => {
      turn.resolve(undefined)
      return end.promise
    })
    const gone = (): void => turn.reject(signal.reason as Error)
    signal.addEventListener('abort', gone, { once: true })
    try {
      signal.throwIfAborted()
      await turn.promise
      return () => end.resolve(undefined)
    } catch (error) {
      end.resolve(undefined)
      throw error
    } finally {
      signal.removeEventListener('abort', gone)
    }
  }

  async #removeOldContexts(): Promise<void> {
    const contexts = this.#listIdle().filter(({ facts }) => facts.holds === 'context')
    // Each `#remove` renames its directory before its first `await`. So no build can take a directory after the check
    // above.
    await Promise.all(contexts.slice(KEPT_CONTEXTS).map(({ name }) => this.#remove(name)))
  }

  async #remove(name: string): Promise<void> {
    // Another call may have removed it.
    if (!pathExists(join(this.#root, name))) return
    // Rename first, so that a build that asks for this directory gets a new one.
    const away = join(this.#root, `${newLocalId()}${REMOVING_SUFFIX}`)
    renameSync(join(this.#root, name), away)
    await deleteTree(away)
  }

  /** A cache exists once it has its `cache.json`, so an interrupted copy is made again. */
  async #maybeSeed(name: string, { seed }: CacheRequest): Promise<void> {
    if (seed === undefined || this.#facts(name) !== undefined) return
    await this.#remove(name)
    const directory = join(this.#root, name, 'data')
    mkdirSync(directory, { recursive: true })
    try {
      await seed(directory)
    } catch (error) {
      await this.#remove(name)
      throw error
    }
  }

  /** Creates the directory if it is new, and updates its `cache.json`. */
  #recordUse(name: string, id: string, { scope, holds, mode, uid, gid }: CacheRequest): void {
    const directory = join(this.#root, name, 'data')
    const known = this.#facts(name)
    if (known === undefined) {
      mkdirSync(directory, { recursive: true })
      chownSync(directory, uid, gid)
      // Unlike `mkdir`, `chmod` ignores the umask.
      chmodSync(directory, mode)
    }
    const nowMs = this.#clock.wallMs()
    const facts: CacheFacts = {
      id,
      scope,
      holds: holds ?? 'mount',
      createdMs: known?.createdMs ?? nowMs,
      usedMs: nowMs,
      bootId: this.#bootId,
      uses: (known?.uses ?? 0) + 1,
    }
    // A write may be interrupted. A corrupt file only means that the cache is lost.
    writeFileSync(join(this.#root, name, 'cache.json'), JSON.stringify(facts))
  }

  #facts(name: string): CacheFacts | undefined {
    return readRecord(join(this.#root, name, 'cache.json'), (text) => JSON.parse(text) as CacheFacts).value
  }

  async records(): Promise<readonly BuildCacheRecord[]> {
    const records: BuildCacheRecord[] = []
    for (const name of readdirSync(this.#root).sort()) {
      const facts = this.#facts(name)
      if (facts === undefined || name.endsWith(REMOVING_SUFFIX)) continue
      records.push({
        ID: name,
        ...(facts.holds === 'context'
          ? { Type: 'source.local', Description: `local source for ${facts.id}` }
          : { Type: 'exec.cachemount', Description: `cached mount ${facts.id}` }),
        InUse: this.#users.has(name),
        Shared: false,
        Size: await treeSize(join(this.#root, name, 'data')),
        CreatedAt: new Date(facts.createdMs).toISOString(),
        LastUsedAt: new Date(facts.usedMs).toISOString(),
        UsageCount: facts.uses,
      })
    }
    return records
  }

  /** Removes directories, oldest first, until at most `keepBytes` are left. */
  async prune({ keepBytes, ids, untilMs }: BuildCachePrune): Promise<BuildCachePruneReport> {
    const records = [...(await this.records())].sort((a, b) => ((a.LastUsedAt ?? '') < (b.LastUsedAt ?? '') ? -1 : 1))
    let left = records.reduce((sum, { Size }) => sum + Size, 0)
    const before = left
    const deleted: string[] = []
    for (const { ID, Size, LastUsedAt } of records) {
      const isSelected = ids.length === 0 || ids.some((id) => ID.startsWith(id))
      if (!isSelected || this.#users.has(ID) || (untilMs !== undefined && Date.parse(LastUsedAt ?? '') >= untilMs))
        continue
      if (keepBytes > 0 && left <= keepBytes) break
      await this.#remove(ID)
      left -= Size
      deleted.push(ID)
    }
    return { deleted, spaceReclaimed: before - left }
  }
}

/**
 * Returns the name of a cache's directory. It has 25 characters, the length that `docker builder prune` prints. A
 * Dockerfile could give a cache mount the id of another build's context, to read its files. To prevent this, only the
 * names of contexts start with `x`, which is not a hex digit. For the same reason, only those with a scope have `s`.
 */
function nameOf(id: string, { holds, scope }: CacheRequest): string {
  const digits = createHash('sha256')
    .update(scope === undefined ? id : JSON.stringify([scope, id]))
    .digest('hex')
  return `${holds === 'context' ? 'x' : ''}${scope === undefined ? '' : 's'}${digits}`.slice(0, 25)
}

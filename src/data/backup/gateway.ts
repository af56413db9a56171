/**
 * Serves one repository to one run of restic, with the REST protocol over HTTP/2. restic may run on a worker, so every
 * request is hostile. Source: https://restic.readthedocs.io/en/stable/100_references.html#rest-backend
 */
import { performServerHandshake, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2'
import type { Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { hasCode, unavailable } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import { readAtMost } from '../../shared/base/streams.ts'
import { toHttp2Transport } from './http2-transport.ts'
import { bodyOf, REST_V2, type Target } from './target/index.ts'

/**
 * - `read` changes nothing.
 * - `append` adds data, and one snapshot, which reaches the target only with `commit`. It can neither replace nor
 *   delete a file, except for its own locks.
 * - `manage` also creates the repository and deletes files.
 */
export type GatewayAccess = 'read' | 'append' | 'manage'

const FILE = /^\/(config|(?:data|index|keys|locks|snapshots)\/[0-9a-f]{64})$/
const DIRECTORY = /^\/(data|index|keys|locks|snapshots)\/$/
/** restic uses five connections, and one for its lock. */
const REQUESTS_AT_ONCE = 8
/** Files other than packs pass through memory. restic starts a new index before one has 10 MB. */
const INDEX_BYTES = 16 << 20
const SMALL_FILE_BYTES = 64 << 10
/** restic replaces its lock every five minutes, and has two for a moment. */
const LOCKS_AT_ONCE = 4
const FAILED_UPLOADS = 1_000
/** The default of 64 KB would limit the speed between distant nodes. */
const WINDOW_BYTES = 1 << 20

export class Gateway implements AsyncDisposable {
  readonly #target: Target
  readonly #repository: string
  readonly #access: GatewayAccess
  readonly #writes = new SerialQueue()
  readonly #locks = new Set<string>()
  /** Packs whose upload has failed. restic repeats them. */
  readonly #unfinished = new Set<string>()
  /** The names in each directory before this run first wrote to it. */
  readonly #listings = new Map<string, Promise<ReadonlySet<string>>>()
  readonly #connections = new Set<Duplex>()
  #snapshot: { readonly file: string; readonly data: Buffer } | undefined
  /** The last error of the target, which explains more than restic's "500 Internal Server Error". */
  failure: Error | undefined
  /** The traffic in both directions. */
  bytes = 0
  /** Listing the snapshots fails unless it has these ids. A prune deletes the data of every snapshot that it does not see. */
  requiredSnapshots: readonly string[] = []

  constructor(target: Target, repository: string, access: GatewayAccess) {
    this.#target = target
    this.#repository = repository
    this.#access = access
  }

  /** Resolves when the connection has ended. A new connection replaces the earlier one. */
  serve(connection: Duplex): Promise<void> {
    for (const earlier of this.#connections) earlier.destroy()
    this.#connections.clear()
    this.#connections.add(connection)
    const settings = { maxConcurrentStreams: REQUESTS_AT_ONCE, initialWindowSize: WINDOW_BYTES }
    const transport = toHttp2Transport(connection, (bytes) => (this.bytes += bytes))
    const session = performServerHandshake(transport, { settings }).once('close', () => connection.destroy())
    session.on('error', () => undefined).once('connect', () => session.setLocalWindowSize(4 * WINDOW_BYTES))
    let active = 0
    session.on('stream', (stream, headers) => {
      stream.on('error', () => undefined)
      // A request that the client has cancelled still waits for the target, but no longer counts for HTTP/2.
      active += 1
      if (active > 2 * REQUESTS_AT_ONCE) session.destroy()
      else void this.#answer(stream, headers).finally(() => (active -= 1))
    })
    return new Promise((resolve) => session.once('close', resolve))
  }

  /** Stores the snapshot that restic has sent, and returns its id. Returns undefined if there is none. */
  async commit(): Promise<string | undefined> {
    const snapshot = this.#snapshot
    if (snapshot) await this.#target.write(this.#pathOf(snapshot.file), snapshot.data)
    return snapshot?.file.split('/')[1]
  }

  /** Removes the locks of a restic that was killed. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const connection of this.#connections) connection.destroy()
    await this.#writes.run(async () => {
      for (const lock of this.#locks)
        await bestEffort('remove a lock of the backup repository', () => this.#target.remove(this.#pathOf(lock)))
    })
  }

  #pathOf(file: string): string {
    return `${this.#repository}/${file}`
  }

  async #answer(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): Promise<void> {
    const status = await this.#dispatch(stream, headers).catch((error: unknown) => {
      if (hasCode(error, 'backup-target') && !stream.aborted) this.failure = error
      return 500
    })
    if (stream.destroyed || stream.closed || status === undefined) return
    if (stream.headersSent) stream.destroy(new Error('the target has failed'))
    else stream.respond({ ':status': status }, { endStream: true })
    stream.resume()
  }

  /** Returns the status, or undefined if it has answered. */
  async #dispatch(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): Promise<number | undefined> {
    const { ':method': method, ':path': path = '' } = headers
    const directory = DIRECTORY.exec(path)?.[1]
    if (directory !== undefined && method === 'GET') return this.#list(stream, directory)
    if (path === '/?create=true' && method === 'POST' && this.#access === 'manage')
      return this.#target.createDirectories(this.#repository).then(() => 200)
    const file = FILE.exec(path)?.[1]
    if (file === undefined) return 404
    if (method === 'HEAD') return this.#head(stream, file)
    if (method === 'GET') return this.#get(stream, file, headers.range)
    if (this.#access === 'read') return 403
    if (method === 'DELETE') return this.#delete(file)
    const size = Number(headers['content-length'])
    if (method !== 'POST' || !(size > 0)) return 400
    if (file.startsWith('data/')) return this.#uploadPack(stream, file, size)
    return this.#writes.run(() => this.#write(stream, file, size))
  }

  async #list(stream: ServerHttp2Stream, directory: string): Promise<undefined> {
    const files = await this.#target.list(this.#pathOf(directory))
    const absent = new Set(directory === 'snapshots' ? this.requiredSnapshots : [])
    for (const { name } of files) absent.delete(name)
    if (absent.size > 0)
      throw unavailable('backup-target', `the backup target does not list ${absent.size} of the backups`)
    stream.respond({ ':status': 200, 'content-type': REST_V2 })
    stream.end(JSON.stringify(files.filter(({ name }) => FILE.test(`/${directory}/${name}`))))
  }

  async #head(stream: ServerHttp2Stream, file: string): Promise<number | undefined> {
    const size = await this.#target.size(this.#pathOf(file))
    if (size === undefined) return 404
    stream.respond({ ':status': 200, 'content-length': size }, { endStream: true })
    return undefined
  }

  async #get(stream: ServerHttp2Stream, file: string, range: string | undefined): Promise<number | undefined> {
    if (range !== undefined && !/^bytes=\d+-\d*$/.test(range)) return 400
    const found = await this.#target.read(this.#pathOf(file), range)
    if (found === undefined) return 404
    try {
      const length = Number.isFinite(found.size) && { 'content-length': found.size }
      stream.respond({ ':status': range === undefined ? 200 : 206, ...length })
      await pipeline(found.body, stream)
      return undefined
    } finally {
      found.body.destroy()
    }
  }

  async #delete(file: string): Promise<number> {
    // restic deletes a file whose upload has failed, and then repeats the upload.
    if (this.#access !== 'manage' && !this.#locks.has(file) && !this.#unfinished.has(file)) return 403
    await this.#target.remove(this.#pathOf(file))
    this.#locks.delete(file)
    return 200
  }

  async #uploadPack(stream: ServerHttp2Stream, file: string, size: number): Promise<number> {
    if (this.#unfinished.size >= FAILED_UPLOADS) return 403
    if (!this.#unfinished.has(file) && (await this.#exists(file))) return 403
    this.#unfinished.add(file)
    await this.#target.upload(this.#pathOf(file), { size, body: bodyOf(stream, size) })
    this.#unfinished.delete(file)
    return 200
  }

  async #write(stream: ServerHttp2Stream, file: string, size: number): Promise<number> {
    const [type] = file.split('/')
    if (this.#access === 'append' && (type === 'config' || type === 'keys')) return 403
    if (type === 'locks' && this.#locks.size >= LOCKS_AT_ONCE) return 403
    const data = await readAtMost(bodyOf(stream, size), type === 'index' ? INDEX_BYTES : SMALL_FILE_BYTES)
    if (await this.#exists(file)) return 403
    if (type === 'locks') this.#locks.add(file)
    if (type === 'snapshots') this.#snapshot = { file, data }
    else await this.#target.write(this.#pathOf(file), data)
    return 200
  }

  async #exists(file: string): Promise<boolean> {
    if ((await this.#target.size(this.#pathOf(file))) !== undefined) return true
    if (this.#access !== 'append') return false
    // rclone reports every error as a missing file, and a worker could wait for one. So a listing must agree. It is
    // made only once, also if it fails, so that the worker cannot try until an outage ends at the right moment.
    const [directory = '', name = ''] = file.split('/')
    const names = this.#listings.get(directory) ?? this.#listNames(directory)
    this.#listings.set(directory, names)
    return (await names).has(name)
  }

  async #listNames(directory: string): Promise<ReadonlySet<string>> {
    const files = await this.#target.list(this.#pathOf(directory))
    // To rclone, a directory that it cannot reach is empty.
    if ((await this.#target.size(this.#pathOf('config'))) === undefined)
      throw unavailable('backup-target', `the repository ${this.#repository} cannot be read at the backup target`)
    return new Set(files.map(({ name }) => name))
  }
}

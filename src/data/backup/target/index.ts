/**
 * Provides access to a backup target. Only managers use this module, because it needs the target's credentials.
 *
 * All targets are accessed through restic's REST protocol. A REST server is used directly. S3, SFTP and directories go
 * through `rclone serve restic`.
 */
import { basename, dirname } from 'node:path'
import { Readable } from 'node:stream'
import * as z from 'zod/mini'
import type { BackupTarget } from '../../../../proto/gen/objects.ts'
import { messageOf, unavailable } from '../../../shared/base/errors.ts'
import { SerialQueue } from '../../../shared/base/lifecycle.ts'
import { readAtMost } from '../../../shared/base/streams.ts'
import { parseTargetAddress } from './address.ts'
import type { Download, RestReply, RestRequest, RestServer, StoredFile, Target } from './contract.ts'
import { startRclone } from './rclone.ts'
import { connectRestServer } from './rest-server.ts'

export { parseTargetAddress } from './address.ts'
export type { Target } from './contract.ts'
export { bodyOf } from './http2-body.ts'
export { checkReachable } from './reachable.ts'
export { scanHostKeys } from './rclone.ts'

export const REST_V2 = 'application/vnd.x.restic.rest.v2'
/** The size limit of a directory listing. It is enough for the pack files of a 10 TB repository. */
const LISTING_BYTES = 64 << 20
const LISTING = z.nullable(z.array(z.object({ name: z.string(), size: z.number() })))

/**
 * Opens a backup target. The caller must dispose of the result.
 *
 * @throws invalid-argument `bad-backup-target`; failed-precondition `program-missing`; unavailable `backup-target`
 */
export async function openTarget(settings: BackupTarget): Promise<Target> {
  const address = parseTargetAddress(settings.url)
  const server = address.kind === 'rest' ? connectRestServer(address, settings) : await startRclone(address, settings)
  return new RestTarget(server, settings.url, address.kind === 'rest')
}

class RestTarget implements Target {
  readonly #server: RestServer
  readonly #url: string
  readonly #isRestServer: boolean
  /** A worker can ask for many missing files concurrently, and each needs a listing. */
  readonly #lookups = new SerialQueue()

  constructor(server: RestServer, url: string, isRestServer: boolean) {
    this.#server = server
    this.#url = url
    this.#isRestServer = isRestServer
  }

  async createDirectories(repository: string): Promise<void> {
    await this.#server.createRoot?.()
    // Skip this for rclone, which creates directories on demand. That saves 260 requests.
    if (this.#isRestServer) await this.#command({ method: 'POST', path: `${repository}/?create=true` })
  }

  async list(directory: string): Promise<readonly StoredFile[]> {
    const request = { method: 'GET', path: `${directory}/`, headers: { accept: REST_V2 } } as const
    const reply = await this.#send(request, [404])
    // For a missing directory, rest-server responds with 404, and rclone with an empty list.
    if (reply === undefined && this.#server.hidesErrors())
      throw this.#failure(request, (await this.#server.explain()) || 'the server cannot list the files; see its log')
    if (reply === undefined) return []
    try {
      return LISTING.parse(JSON.parse((await readAtMost(reply.body, LISTING_BYTES)).toString())) ?? []
    } catch {
      throw this.#failure(request, 'the response is not a complete list of files')
    }
  }

  async size(path: string): Promise<number | undefined> {
    const request = { method: 'HEAD', path, headers: {} } as const
    const reply = await (path.endsWith('/config') ? this.#sendUnlessMissing(request) : this.#send(request, [404]))
    reply?.body.resume()
    return reply?.size
  }

  read(path: string, range?: string): Promise<Download | undefined> {
    return this.#sendUnlessMissing({ method: 'GET', path, headers: range === undefined ? {} : { range } })
  }

  async upload(path: string, { size, body }: Download): Promise<void> {
    await this.#command({ method: 'POST', path, body, headers: { 'content-length': String(size) } })
    await this.#server.sync?.(path)
  }

  async write(path: string, data: Buffer): Promise<void> {
    const file = { size: data.length, body: Readable.from([data]) }
    if (!this.#server.rename) return this.upload(path, file)
    // A leftover partial file is harmless. restic ignores unknown top-level files, and names that are not hashes.
    const partial = `${path}.partial`
    await this.upload(partial, file)
    await this.#server.rename(partial, path)
    await this.#server.sync?.(path)
  }

  async remove(path: string): Promise<void> {
    const reply = await this.#sendUnlessMissing({ method: 'DELETE', path, headers: {} })
    reply?.body.resume()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#server[Symbol.asyncDispose]()
  }

  async #command(request: Omit<RestRequest, 'headers'> & Partial<RestRequest>): Promise<void> {
    const reply = await this.#send({ headers: {}, ...request }, [])
    reply?.body.resume()
  }

  /** Sends a request about a file. Returns undefined only if the file is known to be missing. */
  async #sendUnlessMissing(request: RestRequest): Promise<RestReply | undefined> {
    const reply = await this.#send(request, [404])
    if (reply !== undefined || !this.#server.hidesErrors()) return reply
    const reason = await this.#lookups.run(() => this.#explainNotFound(request.path))
    if (reason !== undefined) throw this.#failure(request, reason)
    return undefined
  }

  async #explainNotFound(path: string): Promise<string | undefined> {
    if (this.#server.explainNotFound) return await this.#server.explainNotFound(path).catch(messageOf)
    const isListed = (await this.list(dirname(path))).some(({ name }) => name === basename(path))
    return isListed ? 'the file exists, but the server responds with status 404; see its log' : undefined
  }

  /** Sends a request. Returns undefined if the response status is in `absent`. */
  async #send(request: RestRequest, absent: readonly number[]): Promise<RestReply | undefined> {
    const reply = await this.#server.send(request).catch(async (error: unknown) => {
      throw this.#failure(request, (await this.#server.explain()) || messageOf(error))
    })
    // Prevent an unhandled error on a discarded body. Readers still get errors through their own listeners.
    reply.body.on('error', () => undefined)
    if (reply.status === 200 || reply.status === 206) return reply
    reply.body.destroy()
    if (absent.includes(reply.status)) return undefined
    const meaning = { 401: ' (wrong user or password)', 403: ' (forbidden)', 507: ' (no space left)' }[reply.status]
    throw this.#failure(request, (await this.#server.explain()) || `status ${reply.status}${meaning ?? ''}`)
  }

  #failure({ method, path }: RestRequest, reason: string): Error {
    const action = { GET: 'read', HEAD: 'read', POST: 'write', DELETE: 'delete' }[method]
    const place = path.split('/', 2).join('/')
    return unavailable('backup-target', `cannot ${action} ${place} at ${this.#url}: ${reason}`)
  }
}

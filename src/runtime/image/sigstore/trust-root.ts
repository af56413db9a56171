/**
 * Provides the trust root: the keys of Sigstore's certificate authorities, logs and timestamp authorities. It comes
 * from a file, or from a repository of The Update Framework (TUF), whose metadata is signed and expires.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { TrustedRoot } from '@sigstore/protobuf-specs'
import seeds from '@sigstore/tuf/seeds.json' with { type: 'json' }
import { toTrustMaterial, type TrustMaterial } from '@sigstore/verify'
import { BaseFetcher, Updater, type Fetcher } from 'tuf-js'
import { DownloadHTTPError } from 'tuf-js/dist/error.js'
import type { Dispatcher } from 'undici'
import { bestEffort } from '../../../shared/base/best-effort.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import { messageOf, notFound, unavailable } from '../../../shared/base/errors.ts'
import { untilAborted } from '../../../shared/base/lifecycle.ts'
import { trustSystemAuthorities } from '../../../shared/base/internet.ts'
import { DOWNLOAD_HEADERS } from '../../registry/destinations.ts'
import { createAgent, request } from '../../registry/undici.ts'
import { sha256Digest } from '../../layers/chain.ts'

export interface TrustSource {
  /** Path of a `trusted_root.json`. If it is set, TUF is not used. */
  readonly file?: string | undefined
  /** Directory for the TUF metadata. */
  readonly cache: string
  /** The default is Sigstore's public repository. */
  readonly repository?: { readonly url: string; readonly firstRoot: Buffer }
}

export interface TrustRoot {
  readonly trust: TrustMaterial
  /** Digest of the root's file. */
  readonly digest: string
  /** Set if the repository could not be asked, and the root comes from the cache. */
  readonly warning?: string
}

const PUBLIC_URL = 'https://tuf-repo-cdn.sigstore.dev'
const PUBLIC = { url: PUBLIC_URL, firstRoot: Buffer.from(seeds[PUBLIC_URL]['root.json'], 'base64') }

/** Timeout for all requests of an update, as in dockerd. After it, the cache is used. */
export const UPDATE_LIMIT_MS = 5_000
/** The outcome of an update is kept this long, even a failure. So a node without the internet rarely waits. */
export const UPDATE_PERIOD_MS = 15 * 60_000

export class TrustRoots {
  readonly #source: TrustSource
  readonly #clock: Clock
  #last: { readonly atMs: number; readonly root: Promise<TrustRoot> } | undefined

  constructor(source: TrustSource, clock: Clock) {
    this.#source = source
    this.#clock = clock
  }

  /** Waits at most `UPDATE_LIMIT_MS` for the network. @throws unavailable `no-trust-root` */
  async current(): Promise<TrustRoot> {
    const { file } = this.#source
    try {
      if (file !== undefined) return await readRoot(file)
      const atMs = this.#clock.monotonicMs()
      if (this.#last === undefined || atMs - this.#last.atMs >= UPDATE_PERIOD_MS)
        this.#last = { atMs, root: this.#update() }
      return await this.#last.root
    } catch (cause) {
      throw unavailable('no-trust-root', `not checked: cannot load the trust root: ${messageOf(cause)}`, { cause })
    }
  }

  async #update(): Promise<TrustRoot> {
    const limit = new AbortController()
    const timer = this.#clock.after(UPDATE_LIMIT_MS, () => limit.abort(new Error('no response in time')))
    const dispatcher = createAgent()
    const fetcher = new ProxyAwareFetcher(dispatcher, limit.signal)
    try {
      return await this.#read(fetcher, { forceCache: false })
    } catch (error) {
      const warning = `cannot update from ${(this.#source.repository ?? PUBLIC).url}: ${messageOf(error)}`
      // The second attempt sends no requests. So it fails if the cached metadata is missing or has expired.
      limit.abort()
      const cached = await this.#read(fetcher, { forceCache: true }).catch(() => {
        throw unavailable('no-trust-root', `${warning}; without the internet, use --sigstore-trusted-root`)
      })
      return { ...cached, warning: `the trust root comes from the cache: ${warning}` }
    } finally {
      timer.clear()
      void bestEffort('close the connections to Sigstore', () => dispatcher.destroy())
    }
  }

  async #read(fetcher: Fetcher, { forceCache }: { readonly forceCache: boolean }): Promise<TrustRoot> {
    const { cache, repository: { url, firstRoot } = PUBLIC } = this.#source
    const targetDir = join(cache, 'targets')
    const options = { metadataDir: cache, metadataBaseUrl: url, targetDir, targetBaseUrl: `${url}/targets` }
    mkdirSync(targetDir, { recursive: true, mode: 0o700 })
    let updater: Updater
    // eslint-disable-next-line essaim/no-discarded-errors -- the built-in root is always valid
    try {
      updater = new Updater({ ...options, fetcher, forceCache })
    } catch {
      // The file is missing, or a crash has cut it. The library itself replaces other corrupt files.
      writeFileSync(join(cache, 'root.json'), firstRoot)
      updater = new Updater({ ...options, fetcher, forceCache })
    }
    const target = await updater.getTargetInfo('trusted_root.json')
    if (target === undefined) throw notFound('no-trust-root', 'the repository has no trusted_root.json')
    return await readRoot((await updater.findCachedTarget(target)) ?? (await updater.downloadTarget(target)))
  }
}

async function readRoot(path: string): Promise<TrustRoot> {
  const content = await readFile(path)
  const trust = toTrustMaterial(TrustedRoot.fromJSON(JSON.parse(content.toString('utf8'))))
  return { trust, digest: sha256Digest(content) }
}

/** Replaces the library's own fetcher, which ignores `--https-proxy` and cannot be aborted. */
class ProxyAwareFetcher extends BaseFetcher {
  readonly #dispatcher: Dispatcher
  readonly #signal: AbortSignal

  constructor(dispatcher: Dispatcher, signal: AbortSignal) {
    super()
    this.#dispatcher = dispatcher
    this.#signal = signal
  }

  override async fetch(url: string): ReturnType<BaseFetcher['fetch']> {
    trustSystemAuthorities()
    const signal = this.#signal
    signal.throwIfAborted()
    const options = { dispatcher: this.#dispatcher, headers: DOWNLOAD_HEADERS, signal }
    // undici ignores the signal while it connects.
    const { statusCode, body } = await untilAborted(request(url, options), signal)
    if (statusCode === 200) return Readable.toWeb(body) as ReadableStream<Uint8Array<ArrayBuffer>>
    await body.dump()
    throw new DownloadHTTPError(`status ${statusCode} for ${url}`, statusCode)
  }
}

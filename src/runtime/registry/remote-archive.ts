/** Downloads a file for `docker import URL`, `ADD URL` or the context of a build. */
import type { Readable } from 'node:stream'
import type { Clock } from '../../shared/base/clock.ts'
import { invalidArgument, unavailable } from '../../shared/base/errors.ts'
import { trustSystemAuthorities } from '../../shared/base/internet.ts'
import { requireLeastRate } from './least-rate.ts'
import { DOWNLOAD_HEADERS, DownloadPolicy, type LoopbackAccess } from './destinations.ts'
import { MOST_REDIRECTS } from './redirects.ts'
import { networkError } from './registry-error.ts'

/**
 * Returns the body of the response. A URL without a scheme uses HTTP, as in Docker.
 *
 * @throws invalid-argument `bad-url`; unavailable `download-failed`, `transfer-too-slow`; permission-denied
 * `link-local-address`, `loopback-address`
 */
export async function openRemoteArchive(
  text: string,
  clock: Clock,
  signal?: AbortSignal,
  loopback: LoopbackAccess = 'if-named',
): Promise<Readable> {
  const url = URL.parse(/^https?:\/\//.test(text) ? text : `http://${text}`)
  if (url === null) throw invalidArgument('bad-url', `invalid URL: ${text}`)
  const { createAgent, interceptors, request } = await import('./undici.ts')
  trustSystemAuthorities()
  const policy = new DownloadPolicy(url.hostname, loopback)
  const dispatcher = createAgent({ connect: { lookup: policy.lookup } }).compose(
    requireLeastRate(clock, { fromRequest: true }),
    policy.interceptor,
    interceptors.redirect({ maxRedirections: MOST_REDIRECTS }),
  )
  try {
    const response = await request(url, {
      dispatcher,
      headers: DOWNLOAD_HEADERS,
      ...(signal === undefined ? {} : { signal }),
    })
    if (response.statusCode === 200) return response.body.once('close', () => void dispatcher.close())
    await response.body.dump()
    throw unavailable('download-failed', `Got HTTP status code >= 400: ${response.statusCode} for ${url.href}`, {
      retryable: false,
    })
  } catch (error) {
    void dispatcher.destroy()
    signal?.throwIfAborted()
    throw error instanceof Error && 'class' in error ? error : networkError('GET', url.href, error)
  }
}

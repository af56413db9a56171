/** Follows the redirects of registries and their token servers. */
import type { Dispatcher } from 'undici'
import { unavailable } from '../../shared/base/errors.ts'

/** As in Go. */
export const MOST_REDIRECTS = 10
const REDIRECT_STATUSES = [301, 302, 303, 307, 308]

/**
 * Sends a request, and sends it again to wherever the response points. `send` must give credentials only to the origin
 * that they are for.
 *
 * @param mayFollow decides whether a redirect to this address is followed, or returned
 * @throws unavailable `registry-redirect`
 */
export async function followRedirects(
  first: URL,
  send: (url: URL) => Promise<Dispatcher.ResponseData>,
  mayFollow: (target: URL, status: number) => boolean,
): Promise<Dispatcher.ResponseData> {
  let url = first
  for (let redirects = 0; redirects <= MOST_REDIRECTS; redirects += 1) {
    const response = await send(url)
    const { location = '' } = response.headers
    if (!REDIRECT_STATUSES.includes(response.statusCode) || location === '') return response
    const target = URL.parse(String(location), url.href)
    if (target !== null && !mayFollow(target, response.statusCode)) return response
    await response.body.dump()
    url = requireSafeTarget(target, url)
  }
  throw unavailable('registry-redirect', 'stopped after too many redirects')
}

/** @throws unavailable `registry-redirect` */
function requireSafeTarget(target: URL | null, from: URL): URL {
  const refused = (why: string): Error =>
    unavailable('registry-redirect', `the registry redirects to ${why}`, { retryable: false })
  if (target === null) throw refused('a malformed address')
  if (!['http:', 'https:'].includes(target.protocol)) throw refused(`${target.protocol}, which is not an HTTP URL`)
  if (target.protocol === 'http:' && from.protocol === 'https:')
    throw refused(`http://${target.host}, which is not encrypted`)
  return target
}

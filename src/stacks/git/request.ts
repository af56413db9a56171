/** Requests from essaimd to the server of a repository. They reach only the addresses that git may reach. */
import { lookup as lookupAny } from 'node:dns'
import type { LookupFunction } from 'node:net'
import type { GitSource } from '../../../proto/gen/objects.ts'
import { webRequest, type WebReply, type WebRequest } from '../../shared/base/web-request.ts'
import { DOWNLOAD_HEADER, DownloadPolicy, type LoopbackAccess } from '../../runtime/registry/index.ts'

/** A deployer must not reach inner servers through the cluster. */
export const accessOf = ({ deployerId }: GitSource): LoopbackAccess => (deployerId === '' ? 'if-named' : 'only-public')

/** Forges ignore the user's name if the password is a token. */
export function parseToken(text: string): { readonly user: string; readonly token: string } {
  const [, user = 'x-access-token', token = ''] = /^(?:([^:]+):)?(.*)$/s.exec(text) ?? []
  return { user, token }
}

/** Follows no redirect. @throws see `webRequest`; permission-denied for a forbidden address */
export async function post(
  source: GitSource,
  url: URL,
  request: Pick<WebRequest, 'headers' | 'json' | 'text' | 'signal'>,
): Promise<WebReply> {
  const policy = new DownloadPolicy(url.hostname, accessOf(source))
  policy.check(url.hostname)
  // Any other host name belongs to the machine's proxy.
  const lookup: LookupFunction = (host, ...rest) => (host === url.hostname ? policy.lookup : lookupAny)(host, ...rest)
  const headers = { ...request.headers, [DOWNLOAD_HEADER]: '1' }
  return await webRequest(url, { ...request, method: 'POST', headers, caPem: source.caPem, lookup })
}

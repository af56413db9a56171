/** Parses the URL of a backup target. The syntax is restic's, so the same URL works when a user runs restic by hand. */
import { posix } from 'node:path'
import { invalidArgument } from '../../../shared/base/errors.ts'

export type TargetAddress =
  | { readonly kind: 'directory'; readonly path: string }
  | { readonly kind: 's3' | 'rest'; readonly host: string; readonly origin: string; readonly path: string }
  | {
      readonly kind: 'sftp'
      readonly host: string
      readonly port: string
      readonly user: string
      /** A relative path starts in the user's home directory. */
      readonly path: string
    }

const FORMS = 's3:https://HOST/BUCKET[/PATH], sftp://USER@HOST[:PORT]/PATH, rest:https://HOST[/PATH] or /DIRECTORY'

/** Creates the error for an invalid URL. The message omits the URL, which may contain a password. */
const badTarget = (problem: string): Error =>
  invalidArgument('bad-backup-target', `invalid backup target: ${problem}`, { facts: { field: 'URL' } })

/**
 * Parses an S3, SFTP or REST URL, or the absolute path of a directory.
 *
 * @throws invalid-argument `bad-backup-target`
 */
export function parseTargetAddress(text: string): TargetAddress {
  if (text.startsWith('/')) return { kind: 'directory', path: posix.resolve(text) }
  const [, kind, rest = ''] = /^(s3|sftp|rest):(.+)$/.exec(text) ?? []
  if (kind === 'sftp') return parseSftp(rest)
  if (kind !== 's3' && kind !== 'rest') throw badTarget(`use ${FORMS}`)
  const url = parseUrl(kind === 's3' && !rest.includes('//') ? `https://${rest}` : rest)
  if (!/^https?:$/.test(url.protocol) || url.username !== '') throw badTarget(`use ${FORMS}`)
  const path = url.pathname.replace(/\/+$/, '')
  if (kind === 's3' && path === '') throw badTarget('the bucket is missing; use s3:https://HOST/BUCKET[/PATH]')
  return { kind, host: hostOf(url), origin: url.origin, path: kind === 's3' ? decodePath(path) : path }
}

function parseSftp(rest: string): TargetAddress {
  // The short form is `sftp:USER@HOST:PATH`.
  const url = parseUrl(rest.startsWith('//') ? `sftp:${rest}` : `sftp://${rest.replace(/:(?!.*@)/, '/')}`)
  if (url.username === '') throw badTarget('the user is missing; use sftp://USER@HOST[:PORT]/PATH')
  const path = decodePath(url.pathname).replace(/(?<=.)\/+$/, '')
  return { kind: 'sftp', host: hostOf(url), port: url.port || '22', user: url.username, path }
}

function parseUrl(text: string): URL {
  const url = URL.parse(text)
  if (url === null || !/^[\w[]/.test(url.hostname) || url.search !== '' || url.hash !== '')
    throw badTarget(`use ${FORMS}`)
  if (url.password !== '') throw badTarget('it contains a password; use --user and --password-file')
  return url
}

const hostOf = (url: URL): string => url.hostname.replace(/^\[|\]$/g, '')

function decodePath(path: string): string {
  try {
    return decodeURIComponent(path.slice(1))
  } catch {
    throw badTarget('write a percent sign in the path as %25')
  }
}

/**
 * Addresses of git repositories, and names of branches. None that passes can be an option, or means anything to a
 * shell.
 */
import { invalidArgument } from '../base/errors.ts'

export interface GitAddress {
  /** Without the branch. */
  readonly url: string
  readonly isSsh: boolean
  /** In lower case. An IPv6 address has its brackets. */
  readonly host: string
  /** The repository's page, as forges have it. */
  readonly webUrl: string
  /** '' if the address names none. */
  readonly branch: string
}

const HOST = String.raw`(?<host>[a-z\d][a-z\d.-]*|\[[a-f\d:]+\])`
const PATH = String.raw`(?<path>[\w~.][\w~.%+@/-]*)`
const FORMS = [
  String.raw`https://${HOST}(?<port>:\d{1,5})?/${PATH}`,
  String.raw`ssh://\w[\w.-]*@${HOST}(?::\d{1,5})?/${PATH}`,
  String.raw`\w[\w.-]*@${HOST}:/?${PATH}`,
].map((form) => new RegExp(`^${form}$`, 'i'))
const MAX_ADDRESS_LENGTH = 700

/**
 * A stack that follows a tag has its full name in the place of a branch. So a new branch cannot take the tag's place.
 */
export const TAG_PREFIX = 'refs/tags/'

export const isTag = (branch: string): boolean => branch.startsWith(TAG_PREFIX)

/** Stricter than git, which also allows spaces of other scripts, quotes and `$`. */
export const isBranchName = (name: string): boolean =>
  /^[\p{L}\p{N}_+@#=,()][\p{L}\p{M}\p{N}_.+@#=,()/-]{0,199}$/u.test(name) && !/\.\.|\/[/.]|[/.]$|\.lock$/.test(name)

/** @throws invalid-argument `bad-repository`, which does not quote the address: it may have a password */
export function parseGitAddress(text: string): GitAddress {
  const bad = (problem: string): Error => invalidArgument('bad-repository', problem, { facts: { field: 'URL' } })
  const [url = '', branch = ''] = text.split(/#(.*)/s)
  if (/^https?:\/\/[^/]*@/i.test(url))
    throw bad('the address of a repository must not contain a user or a token; pass the token with --git-token-file')
  const found = text.length > MAX_ADDRESS_LENGTH ? undefined : FORMS.map((form) => form.exec(url)).find(Boolean)
  const { host = '', port = '', path = '' } = found?.groups ?? {}
  const page = URL.parse(`https://${host}${port}/${path.replace(/(\.git)?\/*$/, '')}`)
  if (!found || page === null)
    throw bad('the address of a repository has the form https://HOST/PATH#BRANCH or git@HOST:PATH#BRANCH')
  if (branch !== '' && !isBranchName(branch))
    throw bad(
      'the name of a branch must be valid in git, and have at most 200 letters, digits and "_.+@#=,()/-"; name a Compose file in a directory with -c',
    )
  return { url, isSsh: !/^https:/i.test(url), host: page.hostname, webUrl: page.href, branch }
}

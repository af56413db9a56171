/** Lists the branches of a repository, and checks commits out. Nothing is kept between two calls. */
import { lstatSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { GitListing } from '../../../proto/gen/git.ts'
import type { GitSource } from '../../../proto/gen/objects.ts'
import { Allowance } from '../../shared/base/allowance.ts'
import { EssaimError, hasCode, invalidArgument, notFound, unavailable } from '../../shared/base/errors.ts'
import { Glob } from '../../shared/base/glob.ts'
import { giveToGit, TUNNEL, withGit, type Git, type GitSandbox } from '../../engine/build/git-sandbox.ts'
import { resolveWithin } from '../../runtime/layers/index.ts'
import { readTextInRoot } from '../../runtime/tree/index.ts'
import { isBranchName, parseGitAddress, isTag, TAG_PREFIX } from '../../shared/syntax/git-address.ts'
import { WORK_TREE } from './project/contract.ts'
import { accessOf, parseToken, post } from './request.ts'

export interface RepositoryCall {
  readonly source: GitSource
  /** An empty directory. The caller removes it. */
  readonly directory: string
  readonly signal: AbortSignal
}

export interface Checkout {
  readonly commit: string
  readonly subject: string
  readonly author: string
  /** Their directories are empty. */
  readonly submodules: readonly string[]
}

const LIST_TIMEOUT_MS = 30_000
const FETCH_TIMEOUT_MS = 5 * 60_000
/** For the download of a commit, and again for its files. */
const MAX_COMMIT_BYTES = 2 ** 30
const MAX_COMMIT_FILES = 100_000
const TOO_LARGE = `a commit may have ${MAX_COMMIT_FILES} files, with 1 GiB in all`
/** The space that a small file or a directory takes on the disk. */
const BLOCK_BYTES = 4_096
/** The store keeps fewer. It prefers those that it knows. */
const MAX_HEADS = 5_000
/**
 * Limit of character comparisons in one poll. They block essaimd, and a deployer may choose both the pattern and the
 * names.
 */
const MAX_COMPARISONS = 3_000_000

const KNOWN_HOSTS = 'known_hosts'
const HOST_ALIAS = 'repository'
const SSH = [
  'ssh -F /dev/null -i /run/key -o IdentitiesOnly=yes -o BatchMode=yes -o LogLevel=ERROR',
  `-o ProxyCommand='${TUNNEL} %h %p' -o CheckHostIP=no -o GlobalKnownHostsFile=/dev/null`,
  `-o UserKnownHostsFile=/tmp/${KNOWN_HOSTS} -o HostKeyAlias=${HOST_ALIAS} -o UpdateHostKeys=no`,
].join(' ')

/** git asks it only for the host in its key, also after a redirect. */
const CREDENTIAL_HELPER = `!f() { printf 'username=%s\\npassword=%s\\n' "$GIT_USER" "$GIT_TOKEN"; }; f`

/** These attributes could make the files far larger than their objects. */
const ATTRIBUTES = '* -ident -filter -working-tree-encoding\n'

/** A line of `git ls-remote`, or of the reply to `ls-refs`, which starts with its length. */
const HEAD_LINE = /^(?:[a-f\d]{4})?([a-f\d]{40})[ \t]refs\/heads\/(.{1,200})$/gm
/** An annotated tag is an object of its own. Its commit follows in the same line, or in a second one with `^{}`. */
const TAG_LINE = /^(?:[a-f\d]{4})?([a-f\d]{40})[ \t](refs\/tags\/[^\s^]{1,200})(?:\^\{\}| peeled:([a-f\d]{40}))?$/gm

/** Asks for all branches, and for the stack's tag: see `ls-refs` in git's manual gitprotocol-v2. */
function formatLsRefs(branch: string): string {
  const toPacket = (line: string): string => `${(Buffer.byteLength(line) + 5).toString(16).padStart(4, '0')}${line}\n`
  const args = ['ref-prefix refs/heads/', ...(isTag(branch) ? ['peel', `ref-prefix ${branch}`] : [])]
  return `${toPacket('command=ls-refs')}0001${args.map(toPacket).join('')}0000`
}

function toEnvironment(source: GitSource): Readonly<Record<string, string>> {
  const GIT_SSH_COMMAND = `${SSH} -o StrictHostKeyChecking=${source.hostKey === '' ? 'accept-new' : 'yes'}`
  if (parseGitAddress(source.url).isSsh)
    return { GIT_ALLOW_PROTOCOL: 'ssh', GIT_SSH_COMMAND, GIT_SSH_VARIANT: 'ssh', SSH_KEY: source.privateKey }
  const { user, token } = parseToken(source.token)
  return {
    GIT_ALLOW_PROTOCOL: 'https',
    ...(source.caPem && { CA_PEM: source.caPem, GIT_SSL_CAINFO: '/run/ca' }),
    ...(token && { GIT_USER: user, GIT_TOKEN: token, GIT_CONFIG_COUNT: '1' }),
    GIT_CONFIG_KEY_0: `credential.${new URL(source.url).origin}.helper`,
    GIT_CONFIG_VALUE_0: CREDENTIAL_HELPER,
  }
}

/** Only before git has run in the directory, because it could leave links there. */
function writeForGit(path: string, text: string): void {
  writeFileSync(path, text)
  giveToGit(path)
}

function withRepository<T>(
  { source, directory, signal }: RepositoryCall,
  options: Pick<GitSandbox, 'timeoutMs' | 'maxFileBytes'> & Partial<Pick<GitSandbox, 'env'>>,
  work: (git: Git) => Promise<T>,
): Promise<T> {
  if (source.hostKey !== '') writeForGit(join(directory, KNOWN_HOSTS), `${HOST_ALIAS} ${source.hostKey}\n`)
  const { host } = parseGitAddress(source.url)
  const env = { ...toEnvironment(source), ...options.env }
  return withGit({ ...options, directory, host, loopback: accessOf(source), env, signal }, work)
}

/** Returns the key that an SSH server has shown during a call, or ''. */
export const readHostKey = (directory: string): string =>
  readTextInRoot(directory, KNOWN_HOSTS, 4_096).split('\n')[0] ?? ''

/**
 * Lists the branches with one HTTPS request, which takes a small part of the CPU time that git needs.
 *
 * Returns undefined for SSH, and for anything but a complete list. git then follows the redirect, or explains the
 * error.
 *
 * @throws not-found `no-such-branch` if the branch or tag does not exist
 */
export async function askForBranches(source: GitSource, signal: AbortSignal): Promise<GitListing | undefined> {
  if (source.branch === '' || parseGitAddress(source.url).isSsh) return undefined
  const { user, token } = parseToken(source.token)
  const headers = {
    'content-type': 'application/x-git-upload-pack-request',
    accept: 'application/x-git-upload-pack-result',
    'git-protocol': 'version=2',
    ...(token && { authorization: `Basic ${btoa(`${user}:${token}`)}` }),
  }
  try {
    const url = new URL(source.url.replace(/\/?$/, '/git-upload-pack'))
    const { status, text } = await post(source, url, { headers, text: formatLsRefs(source.branch), signal })
    return status === 200 && text.endsWith('\n0000') ? toListing(source, source.branch, text) : undefined
  } catch (error) {
    if (error instanceof EssaimError) return undefined
    throw error
  }
}

/** @throws not-found `no-such-branch`; see `withGit` */
export function listBranches(call: RepositoryCall): Promise<GitListing> {
  const { source } = call
  return withRepository(call, { timeoutMs: LIST_TIMEOUT_MS, maxFileBytes: BLOCK_BYTES }, async (git) => {
    const branch =
      source.branch ||
      (/^ref: refs\/heads\/(.+)\tHEAD$/m.exec(await git('ls-remote', '--symref', '--', source.url, 'HEAD'))?.[1] ?? '')
    const heads = await git('ls-remote', '--heads', '--', source.url)
    // A tag must not take the place of a branch that was deleted.
    const isBranch = readHeads(heads).has(branch) || source.branches.some(({ name }) => name === branch)
    if (branch === '' || (isBranch && !isTag(branch))) return toListing(source, branch, heads)
    const tag = isTag(branch) ? branch : TAG_PREFIX + branch
    const tags = await git('ls-remote', '--tags', '--', source.url, tag, `${tag}^{}`)
    return toListing(source, readTags(tags).has(tag) ? tag : branch, `${heads}\n${tags}`)
  })
}

function readHeads(lines: string): ReadonlyMap<string, string> {
  const heads = [...lines.matchAll(HEAD_LINE)].map(([, commit = '', name = '']) => [name, commit] as const)
  // git allows a branch that is called refs/tags/v1.
  return new Map(heads.filter(([name]) => !isTag(name)))
}

function readTags(lines: string): ReadonlyMap<string, string> {
  return new Map([...lines.matchAll(TAG_LINE)].map(([, object = '', name = '', commit = object]) => [name, commit]))
}

function toListing({ previews }: GitSource, branch: string, lines: string): GitListing {
  const all = readHeads(lines)
  const candidates = isTag(branch) ? readTags(lines) : all
  const head = isBranchName(branch) ? candidates.get(branch) : undefined
  if (head !== undefined) {
    const others = previews ? selectHeads(all, previews.pattern) : []
    return { branch, heads: Object.fromEntries([[branch, head], ...others]) }
  }
  if (isTag(branch)) throw notFound('no-such-branch', `it has no tag ${branch.slice(TAG_PREFIX.length)}`)
  if (all.size === 0) throw notFound('no-such-branch', 'it is empty; push a commit')
  throw notFound('no-such-branch', branch ? `it has no branch ${branch}` : 'it has no default branch; add #BRANCH')
}

/**
 * Returns the branches that match. It looks at all, because a preview is removed if its branch is missing here.
 *
 * @throws invalid-argument `bad-pattern`
 */
export function selectHeads(all: ReadonlyMap<string, string>, pattern: string): readonly (readonly [string, string])[] {
  const glob = new Glob(pattern, { slashes: true })
  const work = new Allowance(MAX_COMPARISONS, () =>
    invalidArgument('bad-pattern', 'it has too many branches for this pattern of previews; use one such as preview/*'),
  )
  const matches = (name: string): boolean => glob.ends(name, 0, work).at(-1) === name.length
  return [...all].filter(([name]) => matches(name) && isBranchName(name)).slice(0, MAX_HEADS)
}

/**
 * Checks out the newest commit of a branch or the commit of a tag, without its history and its submodules.
 *
 * @throws invalid-argument `bad-commit`; unavailable `no-room`; see `withGit`
 */
export function checkOut(call: RepositoryCall, branch: string, roomBytes: () => number): Promise<Checkout> {
  const { source, directory } = call
  // Another checkout may use the same room.
  const maxFileBytes = Math.max(BLOCK_BYTES, Math.min(MAX_COMMIT_BYTES, roomBytes() / 2))
  const env = { GIT_DIR: '/tmp/git', GIT_WORK_TREE: `/tmp/${WORK_TREE}` }
  return withRepository(call, { timeoutMs: FETCH_TIMEOUT_MS, maxFileBytes, env }, async (git) => {
    for (const name of [WORK_TREE, 'git', 'git/info']) {
      mkdirSync(join(directory, name))
      giveToGit(join(directory, name))
    }
    writeForGit(join(directory, 'git/info/attributes'), ATTRIBUTES)
    await git('init', '--quiet')
    // One pack, which the limit for files stops. Nothing else is fetched or started.
    const plain = ['--keep', '--depth=1', '--no-tags', '--no-recurse-submodules', '--no-auto-gc']
    const ref = isTag(branch) ? branch : `refs/heads/${branch}`
    await git('fetch', '--quiet', ...plain, '--', source.url, ref).catch((error: unknown) => {
      if (findLargestPack(directory) + BLOCK_BYTES < maxFileBytes) throw error
      throw maxFileBytes < MAX_COMMIT_BYTES ? noRoom() : invalidArgument('bad-commit', TOO_LARGE)
    })
    try {
      const [commit = '', author = '', subject = ''] = (
        await git('log', '-1', '--format=%H%n%an%n%s', 'FETCH_HEAD', '--')
      ).split('\n')
      const { bytes, submodules } = survey(await git('ls-tree', '-r', '-t', '-l', '-z', commit))
      if (bytes > roomBytes() / 2) throw noRoom()
      await git('read-tree', '--reset', '-u', commit)
      return { commit, subject, author, submodules }
    } catch (error) {
      // These steps need no network, so they would fail again.
      if (!hasCode(error, 'git-failed')) throw error
      throw invalidArgument('bad-commit', error.facts['isOutputTooLong'] === true ? TOO_LARGE : error.message)
    }
  })
}

const noRoom = (): Error => unavailable('no-room', "the leader's disk has no room for the commit")

/** git does not say that it has reached the limit for files. Returns bytes. */
function findLargestPack(directory: string): number {
  const packs = resolveWithin(directory, 'git/objects/pack')
  if (packs === undefined || !lstatSync(packs).isDirectory()) return 0
  return readdirSync(packs).reduce((largest, name) => Math.max(largest, lstatSync(join(packs, name)).size), 0)
}

/** A few objects can describe billions of files, so they are counted before they are written. */
function survey(listing: string): { readonly bytes: number; readonly submodules: readonly string[] } {
  const entries = listing.split('\0', MAX_COMMIT_FILES + 1)
  const sizeOf = (entry: string): number => Math.max(BLOCK_BYTES, Number(/ (\d+)\t/.exec(entry)?.[1] ?? 0))
  const bytes = entries.reduce((sum, entry) => sum + sizeOf(entry), 0)
  if (entries.length > MAX_COMMIT_FILES || bytes > MAX_COMMIT_BYTES) throw invalidArgument('bad-commit', TOO_LARGE)
  return { bytes, submodules: entries.flatMap((entry) => /^160000 [^\t]*\t(.*)/s.exec(entry)?.[1] ?? []) }
}

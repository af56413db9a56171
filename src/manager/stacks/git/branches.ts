/** Tracks a repository's branches: the last handled commit of each branch, and which branches have a preview. */
import { isDeepStrictEqual } from 'node:util'
import type { GitListing, GitResult } from '../../../../proto/gen/git.ts'
import { GitBranch, type GitSource, type Release } from '../../../../proto/gen/objects.ts'
import type { GitCommit } from '../../../../proto/gen/releases.ts'
import { listKnownStacks } from '../../../shared/access/index.ts'
import { MAX_BRANCHES } from '../../../shared/api-types/git.ts'
import { conflict } from '../../../shared/base/errors.ts'
import { fitName } from '../../../shared/releases/fit-name.ts'
import { Glob } from '../../../shared/base/glob.ts'
import { sortByPreference } from '../../../shared/base/preference.ts'
import { hostsOf, sourcesOfServices } from '../../../shared/http-routes/index.ts'
import { declaredHttpServices } from '../../http-routes/http-services.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { writeAccounts } from './previews.ts'
import { authorizeRelease } from './permissions.ts'
import { parseHostKey } from './settings.ts'

const MAX_LABEL_LENGTH = 20
/** Leaves room for the names of the preview's services, networks and secrets. */
const MAX_PREVIEW_NAME_LENGTH = 45
/** The number of warnings from a release's plan that are stored with a branch. */
const MAX_WARNINGS = 3
const MAX_WARNING_LENGTH = 300

export const isPreviewBranch = ({ id }: GitSource, { stack }: GitBranch): boolean => stack !== id && stack !== ''

/** Returns true if the branch has a new commit, but no preview yet. */
export const isWaiting = ({ stack, head, commit }: GitBranch): boolean => stack === '' && head !== commit

/** Gives previews to waiting branches as far as the limit allows, and stores the source if it has changed. */
export function writeSource(view: WriteView, source: GitSource): void {
  const stored = view.get('gitSource', source.id)
  const next = withPreviews(view, source)
  writeAccounts(view, next)
  const isGone = next.url === '' && next.branches.length === 0
  if (isGone) view.remove('gitSource', source.id)
  else if (stored === undefined) view.create('gitSource', next)
  else if (!isDeepStrictEqual(stored, next)) view.update('gitSource', next)
}

function withBranch(source: GitSource, name: string, fields: Partial<GitBranch>): GitSource {
  return { ...source, branches: source.branches.map((each) => (each.name === name ? { ...each, ...fields } : each)) }
}

function withPreviews(view: ReadView, source: GitSource): GitSource {
  const branches = listKeptBranches(source)
  const previews = branches.filter((each) => isPreviewBranch(source, each) && !each.removing)
  const freePlaces = Math.max(0, (source.previews?.limit ?? 0) - previews.length)
  const waiting = sortByPreference(branches.filter(isWaiting), [({ pushed }) => pushed])
  for (const branch of waiting.slice(0, freePlaces)) {
    const { stack, label } = chooseNames(view, source, branch, branches)
    branches[branches.indexOf(branch)] = GitBranch.create({ name: branch.name, head: branch.head, stack, label })
  }
  return { ...source, branches }
}

/**
 * Drops the branches that were deleted or no longer match the settings. A branch with a preview stays in the list until
 * the preview has been removed.
 */
function listKeptBranches(source: GitSource): GitBranch[] {
  const pattern = source.previews && new Glob(source.previews.pattern, { slashes: true })
  const shouldKeep = ({ name, head, stack }: GitBranch): boolean => {
    if (stack === source.id) return source.url !== '' && name === source.branch
    return head !== '' && name !== source.branch && pattern?.matches(name) === true
  }
  return source.branches.flatMap((branch) => {
    if (shouldKeep(branch)) return [branch]
    if (!isPreviewBranch(source, branch)) return []
    // Free the branch name, because the stack itself may follow that branch now. Git forbids `:` in names, so the new
    // name cannot collide.
    return [{ ...branch, name: `:${branch.stack}`, head: '', removing: true, error: '', warnings: [] }]
  })
}

/**
 * Chooses an unused stack name and host label for a preview. A preview is removed together with its volumes, so it must
 * never get the name of an existing stack.
 */
function chooseNames(
  view: ReadView,
  { id, previews }: GitSource,
  { name }: GitBranch,
  others: readonly GitBranch[],
): Pick<GitBranch, 'stack' | 'label'> {
  const base = toHostLabel(name, previews?.pattern ?? '')
  // Avoid names with stored settings too, so that the preview cannot inherit `stack contain --off`.
  const configured = [...view.list('stackSettings')].map((settings) => settings.id)
  const stacks = [...listKnownStacks(view), ...configured, ...others.map(({ stack }) => stack)]
  const prefixes = stacks.map((stack) => `${stack.toLowerCase()}_`)
  const hosts = listTakenHosts(view)
  for (let number = 1; ; number += 1) {
    const label = number === 1 ? base : `${base}-${number}`
    const stack = fitName(`${id}-preview-${label}`, MAX_PREVIEW_NAME_LENGTH)
    const isTaken = prefixes.some((prefix) => prefix.startsWith(`${stack.toLowerCase()}_`))
    if (!isTaken && !hosts.has(toHost(previews, label))) return { stack, label }
  }
}

const toHost = (previews: GitSource['previews'], label: string): string => label + (previews?.domain.slice(1) ?? '')

/**
 * Returns the hosts of all routes and previews in the cluster. Several stacks can share a preview domain, and a preview
 * can have several hosts.
 */
function listTakenHosts(view: ReadView): ReadonlySet<string> {
  const routers = sourcesOfServices(declaredHttpServices(view)).flatMap(({ declarations }) => declarations.routers)
  const ofPreviews = [...view.list('gitSource')].flatMap((source) =>
    source.branches
      .filter((branch) => isPreviewBranch(source, branch) && !branch.removing)
      .map(({ label }) => toHost(source.previews, label)),
  )
  return new Set([...routers.flatMap(({ terms }) => hostsOf(terms)), ...ofPreviews])
}

/** Returns `cafe-menu` for the branch `preview/Café_Menu` and the pattern `preview/*`. */
function toHostLabel(branch: string, pattern: string): string {
  const commonStart = /^[^*?[\\]*[/_-]/.exec(pattern)?.[0] ?? ''
  const withoutAccents = branch.slice(commonStart.length).normalize('NFKD').replaceAll(/\p{M}/gu, '')
  const words = withoutAccents.toLowerCase().replaceAll(/[^a-z\d]+/g, '-')
  return words.slice(0, MAX_LABEL_LENGTH).replaceAll(/^-|-$/g, '') || 'branch'
}

/** Stores a result that the leader's essaimd reports for a repository. Ignores results for outdated settings. */
export function recordResult(view: WriteView, { stack, revision, result, hostKey }: GitResult, nowMs: number): void {
  const stored = view.get('gitSource', stack)
  if (stored?.revision !== revision || result === undefined) return
  // Trust on first use: pin the first host key that the server presents.
  const source = stored.hostKey === '' ? { ...stored, hostKey: parseHostKey(hostKey) ?? '' } : stored
  writeSource(view, withResult(source, result, nowMs))
}

function withResult(source: GitSource, result: NonNullable<GitResult['result']>, nowMs: number): GitSource {
  switch (result.$case) {
    case 'error':
      return { ...source, error: result.value }
    case 'listing':
      return withListing(source, result.value)
    case 'commit':
      return withCommit(source, result.value, nowMs)
    case 'report': {
      const { branch, reported, error } = result.value
      return { ...withBranch(source, branch, { reported }), statusError: error }
    }
  }
}

function withListing(source: GitSource, listing: GitListing): GitSource {
  const heads = new Map(Object.entries(listing.heads))
  const known = source.branches.map((each) => {
    const head = heads.get(each.name) ?? ''
    const isNewPush = source.listed && head !== each.head
    // The confirmations were given for the commit that is being retried, so a new push discards them.
    const confirmed = isNewPush && each.isRetried === true && each.commit !== '' ? [] : each.confirmed
    return { ...each, head, confirmed, pushed: each.pushed || isNewPush }
  })
  const added = [...heads]
    .filter(([name]) => known.every((each) => each.name !== name))
    .map(([name, head]) =>
      GitBranch.create({ name, head, stack: name === listing.branch ? source.id : '', pushed: source.listed }),
    )
  const all = sortByPreference([...known, ...added], [({ stack }) => stack === source.id])
  const branches = all.slice(0, Math.max(MAX_BRANCHES, known.length))
  return { ...source, branch: listing.branch, error: '', listed: true, branches }
}

function withCommit(source: GitSource, handled: GitBranch, handledAtMs: number): GitSource {
  const { name, stack, commit, subject, outcome, error, warnings, release, digest, url, isRetried } = handled
  const stored = source.branches.find((each) => each.name === name && each.stack === stack && !each.removing)
  if (stored === undefined) return source
  // A retry leaves `handledAtMs` unchanged. Otherwise retries would keep the preview from expiring.
  if (isRetried === true && stored.commit === commit) return withBranch(source, name, { error, head: commit })
  const confirmed = isRetried === true ? stored.confirmed : []
  const fields = { commit, subject, outcome, error, handledAtMs, head: commit, confirmed, isRetried }
  if (outcome === 'unchanged') return withBranch(source, name, fields)
  if (outcome === 'running') return withBranch(source, name, { ...fields, warnings, digest, release, url })
  return withBranch(source, name, { ...fields, warnings, digest })
}

/**
 * Records that a commit has become a release. Call it in the transaction that stores the release.
 *
 * @throws conflict `git-changed` if the release was made from earlier settings, or its commit was handled;
 * permission-denied `not-granted`
 */
export function recordRelease(
  view: WriteView,
  { stack, revision, branch }: GitCommit,
  release: Release,
  planWarnings: readonly string[],
): void {
  const source = view.get('gitSource', stack)
  const awaitsCommit = (stored: GitBranch): boolean =>
    stored.stack === branch?.stack && (stored.commit !== branch.commit || stored.isRetried === true) && !stored.removing
  if (source?.revision !== revision || branch === undefined || !source.branches.some(awaitsCommit))
    throw conflict('git-changed', `the repository of ${stack} has other settings by now`)
  authorizeRelease(view, source, branch.stack)
  const url = withPort(view, branch.url)
  const warnings = [
    ...branch.warnings,
    ...planWarnings.slice(0, MAX_WARNINGS).map((text) => text.slice(0, MAX_WARNING_LENGTH).toWellFormed()),
  ]
  const handled = { ...branch, outcome: 'running', release: release.number, url, warnings }
  writeSource(view, withCommit(source, handled, release.createdAtMs))
}

/** Adds the port of the cluster's HTTP ingress to the address of a site. */
function withPort(view: ReadView, text: string): string {
  const url = URL.parse(text)
  const http = view.cluster()?.http
  if (url === null || http === undefined) return text
  url.port = String(url.protocol === 'https:' ? http.httpsPort : http.httpPort)
  return url.origin
}

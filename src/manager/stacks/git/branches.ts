/** Keeps the list of a repository's branches: which commit each has handled, and which of them have a preview. */
import { isDeepStrictEqual } from 'node:util'
import type { GitListing, GitResult } from '../../../../proto/gen/git.ts'
import { GitBranch, type GitSource, type Release } from '../../../../proto/gen/objects.ts'
import type { GitCommit } from '../../../../proto/gen/releases.ts'
import { listKnownStacks } from '../../../shared/access/index.ts'
import { MAX_BRANCHES } from '../../../shared/api-types/git.ts'
import { conflict } from '../../../shared/base/errors.ts'
import { Glob } from '../../../shared/base/glob.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { writeAccounts } from './previews.ts'
import { judgeRelease } from './rights.ts'
import { parseHostKey } from './settings.ts'

const MAX_LABEL_LENGTH = 20
/** Of a release's plan. */
const MAX_WARNINGS = 3
const MAX_WARNING_LENGTH = 300

export const isPreview = ({ id }: GitSource, { stack }: GitBranch): boolean => stack !== id && stack !== ''

export const isWaiting = ({ stack, head, commit }: GitBranch): boolean => stack === '' && head !== commit

/** Gives free places to the branches that wait, and stores the source if it has changed. */
export function writeSource(view: WriteView, source: GitSource): void {
  const stored = view.get('gitSource', source.id)
  const next = withPreviews(view, source)
  writeAccounts(view, next)
  if (next.url === '' && next.branches.length === 0) view.remove('gitSource', source.id)
  else if (!isDeepStrictEqual(stored, next)) view[stored ? 'update' : 'create']('gitSource', next)
}

export function withBranch(source: GitSource, name: string, fields: Partial<GitBranch>): GitSource {
  return { ...source, branches: source.branches.map((each) => (each.name === name ? { ...each, ...fields } : each)) }
}

function withPreviews(view: ReadView, source: GitSource): GitSource {
  const { id, previews, url } = source
  const pattern = previews && new Glob(previews.pattern, { slashes: true })
  const isWanted = ({ name, head }: GitBranch): boolean =>
    head !== '' && name !== source.branch && pattern?.matches(name) === true
  const branches = source.branches.flatMap((branch) => {
    if (branch.stack === id) return url !== '' && branch.name === source.branch ? branch : []
    if (isWanted(branch)) return branch
    // Its name is free at once: the stack itself may follow that branch now.
    return branch.stack === ''
      ? []
      : { ...branch, name: `:${branch.stack}`, head: '', removing: true, error: '', warnings: [] }
  })
  const count = branches.filter((each) => isPreview(source, each) && !each.removing).length
  const waiting = branches.filter(isWaiting).sort((a, b) => Number(b.pushed) - Number(a.pushed))
  for (const branch of waiting.slice(0, Math.max(0, (previews?.limit ?? 0) - count))) {
    branches[branches.indexOf(branch)] = {
      ...GitBranch.create({ name: branch.name, head: branch.head }),
      ...chooseNames(view, source, branch, branches),
    }
  }
  return { ...source, branches }
}

/** A preview is removed with its volumes, so it must never get the name of a stack that exists. */
function chooseNames(view: ReadView, { id, previews }: GitSource, { name }: GitBranch, others: readonly GitBranch[]) {
  const prefix = /^[^*?[\\]*[/_-]/.exec(previews?.pattern ?? '')?.[0] ?? ''
  const words = name.slice(prefix.length).normalize('NFKD').replaceAll(/\p{M}/gu, '').toLowerCase()
  const base =
    words
      .replaceAll(/[^a-z\d]+/g, '-')
      .slice(0, MAX_LABEL_LENGTH)
      .replaceAll(/^-|-$/g, '') || 'branch'
  const known = [...listKnownStacks(view), ...others.map(({ stack }) => stack)].map((each) => each.toLowerCase())
  for (let number = 1; ; number += 1) {
    const label = number === 1 ? base : `${base}-${number}`
    const stack = `${id}-preview-${label}`
    if (!known.some((other) => `${other}_`.startsWith(`${stack.toLowerCase()}_`))) return { stack, label }
  }
}

export function recordResult(view: WriteView, { stack, revision, result, hostKey }: GitResult, nowMs: number): void {
  const stored = view.get('gitSource', stack)
  if (stored?.revision !== revision || result === undefined) return
  const source = { ...stored, hostKey: stored.hostKey || (parseHostKey(hostKey) ?? '') }
  if (result.$case === 'error') writeSource(view, { ...source, error: result.value })
  else if (result.$case === 'listing') writeSource(view, withListing(source, result.value))
  else if (result.$case === 'commit') writeSource(view, withCommit(source, result.value, nowMs))
  else {
    const { branch, reported, error } = result.value
    writeSource(view, { ...withBranch(source, branch, { reported }), statusError: error })
  }
}

function withListing(source: GitSource, listing: GitListing): GitSource {
  const heads = new Map(Object.entries(listing.heads))
  const known = source.branches.map((each) => {
    const head = heads.get(each.name) ?? ''
    return { ...each, head, pushed: each.pushed || (source.listed && head !== each.head) }
  })
  const added = [...heads]
    .filter(([name]) => known.every((each) => each.name !== name))
    .map(([name, head]) =>
      GitBranch.create({ name, head, stack: name === listing.branch ? source.id : '', pushed: source.listed }),
    )
  const all = [...known, ...added].sort((a, b) => Number(b.stack === source.id) - Number(a.stack === source.id))
  const branches = all.slice(0, Math.max(MAX_BRANCHES, known.length))
  return { ...source, branch: listing.branch, error: '', listed: true, branches }
}

function withCommit(source: GitSource, handled: GitBranch, handledAtMs: number): GitSource {
  const { name, stack, commit, subject, outcome, error, warnings, release, digest, url } = handled
  const branch = source.branches.find((each) => each.name === name && each.stack === stack && !each.removing)
  if (branch === undefined) return source
  return withBranch(source, name, {
    ...{ commit, subject, outcome, error, handledAtMs, head: commit, confirmed: [] },
    ...(outcome !== 'unchanged' && { warnings, digest }),
    ...(outcome === 'running' && { release, url }),
  })
}

/**
 * Records that a commit has become a release. Call it in the transaction that stores the release.
 *
 * @throws conflict `git-changed` if the release was made from earlier settings, or its commit was handled; permission-denied `not-granted`
 */
export function recordRelease(
  view: WriteView,
  { stack, revision, branch }: GitCommit,
  release: Release,
  ofPlan: readonly string[],
): void {
  const source = view.get('gitSource', stack)
  const isCurrent =
    source?.branches.some((each) => each.stack === branch?.stack && each.commit !== branch.commit && !each.removing) ===
    true
  if (source?.revision !== revision || branch === undefined || !isCurrent)
    throw conflict('git-changed', `the repository of ${stack} has other settings by now`)
  judgeRelease(view, source, branch.stack)
  const url = withPort(view, branch.url)
  const warnings = [
    ...branch.warnings,
    ...ofPlan.slice(0, MAX_WARNINGS).map((text) => text.slice(0, MAX_WARNING_LENGTH).toWellFormed()),
  ]
  const handled = { ...branch, outcome: 'running', release: release.number, url, warnings }
  writeSource(view, withCommit(source, handled, release.createdAtMs))
}

function withPort(view: ReadView, text: string): string {
  const url = URL.parse(text)
  const http = view.cluster()?.http
  if (url === null || http === undefined) return text
  url.port = String(url.protocol === 'https:' ? http.httpsPort : http.httpPort)
  return url.origin
}

/** Follows the repositories of all stacks. It keeps only timers, so the next leader continues from the store. */
import { mkdirSync, mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import pLimit, { type LimitFunction } from 'p-limit'
import type { GitResult, GitSourceChange } from '../../../proto/gen/git.ts'
import type { GitBranch, GitSource } from '../../../proto/gen/objects.ts'
import { isInProgress, type Release } from '../../shared/api-types/releases.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import { hasCode, messageOf } from '../../shared/base/errors.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import { deleteTree } from '../../runtime/tree/index.ts'
import type { GitComponents } from './contract.ts'
import { deployBranch, toText, RACE_CODES } from './deploy.ts'
import { askForBranches, listBranches, readHostKey, type RepositoryCall } from './repository.ts'
import { parseToken } from './request.ts'
import { sendStatus } from './statuses.ts'

const POLL_MS = 60_000
/** Many repositories share this time between two polls, so that they need less than 1 % of a core. */
const HTTPS_SPACING_MS = 2_400
/** A poll over SSH starts git and ssh. So each repository beyond the first ones makes all of them wait much longer. */
const SSH_SPACING_MS = 25_000
const SSH_EACH_MINUTE = 10
/** While a release that somebody else has started is in progress, and after a failed call to the manager. */
const RETRY_MS = 2_000
/** The pause before a refused commit is tried again. */
const REFUSAL_BACKOFF: BackoffSchedule = { firstMs: POLL_MS / 2, maxMs: 3_600_000 }
/** Each checkout may take 2 GiB of the disk, and as much memory. Further ones wait. */
const MAX_CONCURRENT_CHECKOUTS = 2
const MAX_CONCURRENT_POLLS = 4
const MAX_ERROR_LENGTH = 400

export class Followers {
  readonly #shared: Shared
  readonly #followers = new Map<string, Follower>()
  readonly #stopping = new Set<Promise<void>>()

  private constructor(parts: GitComponents) {
    const pollMs = (isSsh: boolean): number => {
      const count = [...this.#followers.values()].filter((each) => each.isSsh === isSsh).length
      return Math.max(POLL_MS, isSsh ? POLL_MS + (count - SSH_EACH_MINUTE) * SSH_SPACING_MS : count * HTTPS_SPACING_MS)
    }
    this.#shared = {
      ...parts,
      pollMs,
      polls: pLimit(MAX_CONCURRENT_POLLS),
      checkouts: pLimit(MAX_CONCURRENT_CHECKOUTS),
    }
  }

  /** Removes the checkouts that an earlier process has left. */
  static async create(parts: GitComponents): Promise<Followers> {
    await deleteTree(parts.directory)
    mkdirSync(parts.directory, { recursive: true, mode: 0o700 })
    return new Followers(parts)
  }

  follow({ stack, source }: GitSourceChange): void {
    const known = this.#followers.get(stack)
    if (source !== undefined && source.url !== '') {
      const follower = known ?? new Follower(this.#shared, source)
      this.#followers.set(stack, follower)
      follower.update(source)
    } else if (known !== undefined) {
      this.#followers.delete(stack)
      const stopped = known.stop().finally(() => this.#stopping.delete(stopped))
      this.#stopping.add(stopped)
    }
  }

  async stop(): Promise<void> {
    for (const stack of [...this.#followers.keys()]) this.follow({ stack, source: undefined })
    await Promise.all(this.#stopping)
  }
}

interface Shared extends GitComponents {
  readonly polls: LimitFunction
  readonly checkouts: LimitFunction
  pollMs(isSsh: boolean): number
}

type Found = Pick<GitResult, 'result' | 'hostKey'>

const toReported = ({ commit, outcome }: GitBranch): string => `${commit} ${outcome}`

/** Another attempt at a commit must not undo a rollback or a change by hand that has come after the first. */
const isOvertaken = ({ head, commit, handledAtMs }: GitBranch, releases: readonly Release[]): boolean =>
  head === commit &&
  releases.some(
    ({ Origin, CreatedAt }) => !['variables', 'build', 'run'].includes(Origin) && Date.parse(CreatedAt) > handledAtMs,
  )

class Follower {
  readonly #parts: Shared
  readonly #loop: ReconcileLoop
  #source: GitSource
  /** The source's counts at the last poll. */
  #pollRequests = -1
  #revision = -1
  #nextPollMs = 0
  #lastPoll: object | undefined
  #isReadable = false
  /** After a failure, these branches and the commit statuses wait for the next poll. */
  readonly #postponed = new Set<string>()
  /** When each branch was last tried, and how often in a row with the same commit. */
  readonly #attempts = new Map<string, { readonly atMs: number; readonly count: number }>()
  #isForgeDown = false
  #isWaiting = false

  constructor(parts: Shared, source: GitSource) {
    this.#parts = parts
    this.#source = source
    const pauseMs = (): number =>
      this.#isWaiting ? RETRY_MS : Math.max(1, this.#nextPollMs - parts.clock.monotonicMs())
    this.#loop = new ReconcileLoop(
      { clock: parts.clock, logger: parts.logger.child({ stack: source.id }), faults: parts.faults },
      {
        part: 'polling of repositories',
        failed: 'cannot follow a repository',
        get periodMs() {
          return pauseMs()
        },
        round: (signal) => this.#round(signal),
      },
    )
  }

  get isSsh(): boolean {
    return this.#source.privateKey !== ''
  }

  /** The watch and the replies to calls both bring the source, in any order. */
  update(source: GitSource | undefined): void {
    if (source === undefined || (source.meta?.version ?? 0) < (this.#source.meta?.version ?? 0)) return
    this.#source = source
    this.#loop.kick()
  }

  stop(): Promise<void> {
    return this.#loop.stop()
  }

  /** Does one thing. Its result changes the source, which starts the next round. */
  async #round(signal: AbortSignal): Promise<void> {
    const source = this.#source
    this.#isWaiting = false
    if (source.url === '') return
    const isCurrent = this.#isReadable && source.revision === this.#revision
    const branches = isCurrent ? source.branches.filter(({ stack, removing }) => stack !== '' && !removing) : []
    const unreported = branches.find((each) => each.commit !== '' && each.reported !== toReported(each))
    if (unreported && source.token !== '' && !this.#isForgeDown) return this.#report(source, unreported, signal)
    // They come before the next poll, so that a webhook that never pauses cannot keep them waiting.
    for (const branch of branches.filter(({ name }) => !this.#postponed.has(name))) {
      if (!this.#isDue(branch)) continue
      const releases = await this.#listReleases(branch, signal)
      if (isOvertaken(branch, releases)) continue
      const isBusy = releases.some((each) => isInProgress(each) && each.Origin !== 'services')
      if (isBusy || (await this.#hasStoppedService(branch, signal))) this.#isWaiting = true
      else return this.#deploy(source, branch, signal)
    }
    if (source.pollRequests !== this.#pollRequests || this.#parts.clock.monotonicMs() >= this.#nextPollMs)
      await this.#poll(source, signal)
  }

  #isDue({ name, head, commit, outcome, isRetried }: GitBranch): boolean {
    if (head !== commit) return outcome !== 'running'
    const { atMs = -Infinity, count = 1 } = this.#attempts.get(name) ?? {}
    return isRetried === true && this.#parts.clock.monotonicMs() >= atMs + computeBackoffMs(REFUSAL_BACKOFF, count)
  }

  #noteAttempt({ branches }: GitSource, { name, head, commit }: GitBranch): void {
    for (const known of this.#attempts.keys())
      if (branches.every((each) => each.name !== known)) this.#attempts.delete(known)
    const earlier = head === commit ? (this.#attempts.get(name)?.count ?? 0) : 0
    this.#attempts.set(name, { atMs: this.#parts.clock.monotonicMs(), count: earlier + 1 })
  }

  async #listReleases({ stack }: GitBranch, signal: AbortSignal): Promise<readonly Release[]> {
    const { json } = await this.#parts.control.listReleases({ stack, number: 0, user: '' }, signal)
    return JSON.parse(json) as readonly Release[]
  }

  /** A release would start the service, and only a user may decide that. */
  async #hasStoppedService({ stack }: GitBranch, signal: AbortSignal): Promise<boolean> {
    const filters = { label: { values: [`${STACK_LABEL}=${stack}`] } }
    const { services } = await this.#parts.control.listServices({ filters }, signal)
    return services.some(({ stop }) => stop !== undefined)
  }

  async #poll(source: GitSource, signal: AbortSignal): Promise<void> {
    const { clock, pollMs } = this.#parts
    const found = await this.#list(source, signal)
    // Most polls find nothing, and then need not wake the manager.
    const poll = { found, version: source.meta?.version }
    if (!isDeepStrictEqual(poll, this.#lastPoll)) await this.#record(source, found, signal)
    this.#lastPoll = poll
    this.#isReadable = found.result?.$case === 'listing'
    this.#pollRequests = source.pollRequests
    this.#revision = source.revision
    this.#nextPollMs = clock.monotonicMs() + pollMs(this.isSsh)
    this.#postponed.clear()
    this.#isForgeDown = false
  }

  async #list(source: GitSource, signal: AbortSignal): Promise<Found> {
    const listing = await askForBranches(source, signal)
    if (listing !== undefined) return { result: { $case: 'listing', value: listing }, hostKey: '' }
    return await this.#inDirectory(this.#parts.polls, { source, signal }, async (call) => {
      const result = await listBranches(call).then(
        (value) => ({ $case: 'listing', value }) as const,
        (error: unknown) => toFailure(source, error),
      )
      return { result, hostKey: readHostKey(call.directory) }
    })
  }

  async #deploy(source: GitSource, branch: GitBranch, signal: AbortSignal): Promise<void> {
    let result: GitResult['result']
    try {
      const work = (call: RepositoryCall) => deployBranch(this.#parts, call, branch)
      const value = await this.#inDirectory(this.#parts.checkouts, { source, signal }, work)
      result = value && { $case: 'commit', value }
    } catch (error) {
      signal.throwIfAborted()
      if (!RACE_CODES.some((code) => hasCode(error, code))) {
        this.#postponed.add(branch.name)
        result = toFailure(source, error)
      }
    }
    this.#noteAttempt(source, branch)
    await this.#record(source, { result, hostKey: '' }, signal)
  }

  async #report(source: GitSource, branch: GitBranch, signal: AbortSignal): Promise<void> {
    const value = await sendStatus(source, branch, signal).then(
      (error) => ({ branch: branch.name, reported: toReported(branch), error }),
      (error: unknown) => {
        this.#isForgeDown = true
        return { branch: branch.name, reported: branch.reported, error: toFailure(source, error).value }
      },
    )
    await this.#record(source, { result: { $case: 'report', value }, hostKey: '' }, signal)
  }

  async #record({ id, revision }: GitSource, found: Found, signal: AbortSignal) {
    this.update((await this.#parts.control.recordGitResult({ stack: id, revision, ...found }, signal)).source)
  }

  #inDirectory<T>(
    limit: LimitFunction,
    call: Omit<RepositoryCall, 'directory'>,
    work: (call: RepositoryCall) => Promise<T>,
  ) {
    return limit(async () => {
      await untilDiskResponds(this.#parts.directory)
      call.signal.throwIfAborted()
      const directory = mkdtempSync(join(this.#parts.directory, 'call-'))
      try {
        return await work({ ...call, directory })
      } finally {
        await deleteTree(directory)
      }
    })
  }
}

const PACKAGES_MISSING = 'the leader needs the packages git and openssh-client'

/** git's own texts are about its terminal and its files. */
const EXPLANATIONS: readonly (readonly [RegExp, string])[] = [
  [/could not read Username|Authentication failed/, 'it does not exist, or needs a valid token (--git-token-file)'],
  [/Permission denied \(publickey/, 'the server does not accept the deploy key; add that key to the repository'],
  [
    /Host key verification failed/,
    'the server shows another key than the pinned one; if that is right, use --git-host-key',
  ],
  [
    /certificate verification failed|SSL certificate problem/,
    "the server's certificate is not trusted; name its CA with --git-ca",
  ],
  [/ssh: not found/, PACKAGES_MISSING],
]

function explainFailure(error: unknown): string {
  if (hasCode(error, 'git-missing')) return PACKAGES_MISSING
  if (hasCode(error, 'private-address')) return 'its address is not public, so only an admin may connect it'
  const message = messageOf(error)
  return EXPLANATIONS.find(([pattern]) => pattern.test(message))?.[1] ?? message
}

function toFailure({ token }: GitSource, error: unknown) {
  const text = explainFailure(error)
  return { $case: 'error', value: toText(text, MAX_ERROR_LENGTH, [parseToken(token).token]) } as const
}

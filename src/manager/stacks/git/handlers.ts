/** Handles the calls with which users connect a stack to a repository, and the leader's essaimd follows it. */
import { isDeepStrictEqual } from 'node:util'
import type { Empty } from '../../../../proto/gen/control.ts'
import type { GitRequest, GitResult, GitSourceChange } from '../../../../proto/gen/git.ts'
import { GitSource, type GitBranch, type StoredUser } from '../../../../proto/gen/objects.ts'
import type { ReleaseReply } from '../../../../proto/gen/releases.ts'
import { actForStack, findAccount, followsAsDeployer, findDeployer } from '../../../shared/access/index.ts'
import { listDeployers, maySee, mayDeploy } from '../../../shared/access/index.ts'
import type { StackGitUpdate } from '../../../shared/api-types/git.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import { readDate } from '../../../shared/base/dates.ts'
import {
  failedPrecondition,
  invalidArgument,
  notFound,
  permissionDenied,
  resourceExhausted,
} from '../../../shared/base/errors.ts'
import { untilAborted } from '../../../shared/base/lifecycle.ts'
import type { Random } from '../../../shared/base/random.ts'
import { toChoiceFlags } from '../../../shared/releases/choices.ts'
import { prepareDelegation } from '../../control/access/delegation.ts'
import { findPreviewSource } from '../../facts/previews.ts'
import type { CallContext, MessageSink } from '../../rpc/contract.ts'
import { isAutomationPaused } from '../../facts/service-state.ts'
import type { ReadView, Store, WriteView } from '../../store/index.ts'
import { isPreviewBranch, recordResult, writeSource } from './branches.ts'
import { listStackSettings, toGitJson, toGitPlan } from './describe.ts'
import { applySettings } from './settings.ts'

export interface GitHandlerParts {
  /** The unfiltered store. The handlers check the user's permissions themselves. */
  readonly store: Store
  /** The machine's clock. */
  readonly clock: Clock
  readonly random: Random
}

/** Limits a repository's settings, so that its branches fit into the same transaction. */
const MAX_SETTINGS_BYTES = 64 << 10

export function gitHandlers({ store, clock, random }: GitHandlerParts) {
  const show = (stack: string, call: CallContext, granted?: string): ReleaseReply =>
    store.view((view) => {
      const user = userOf(view, call)
      const source = findSource(view, user, stack)
      const git = toGitJson(view, source, user === undefined || mayDeploy(user, source.id))
      return { json: JSON.stringify({ ...git, ...(granted !== undefined && { Granted: granted }) }) }
    })
  return {
    /**
     * Returns the settings and state of a stack's repository.
     * @throws not-found `no-repository`; permission-denied `user-removed`
     */
    getStackGit: async ({ stack }: GitRequest, call: CallContext): Promise<ReleaseReply> => show(stack, call),

    /**
     * Connects a stack to a repository, or changes the settings.
     * @throws the errors of `applySettings`; resource-exhausted `bad-repository`
     */
    async updateStackGit({ stack, json }: GitRequest, call: CallContext): Promise<ReleaseReply> {
      const change = await parseChange(json)
      const granted = await store.update((view) => update(view, { random, user: userOf(view, call) }, stack, change))
      return show(stack, call, granted)
    },

    /**
     * Leaves out the delegation, which depends on grants that the admin may be about to give.
     * @throws the errors of `applySettings`
     */
    async planStackGit({ stack, json }: GitRequest): Promise<ReleaseReply> {
      const change = await parseChange(json)
      return store.view((view) => {
        const current = view.get('gitSource', stack) ?? GitSource.create({ id: stack })
        const next = applySettings({ view, random, user: undefined }, current, change)
        return { json: JSON.stringify(toGitPlan(current, next)) }
      })
    },

    listStackSettings: async (): Promise<ReleaseReply> => ({ json: JSON.stringify(store.view(listStackSettings)) }),

    /**
     * Disconnects a stack from its repository, or expires a preview.
     * @throws not-found `no-repository`; permission-denied `not-granted`
     */
    async removeStackGit({ stack }: GitRequest, call: CallContext): Promise<Empty> {
      await store.update((view) => remove(view, userOf(view, call), stack))
      return {}
    },

    /** Streams all sources, and then every change. The message for a removed source has only `stack`. */
    async watchGitSources(_: Empty, replies: MessageSink<GitSourceChange>, { signal }: CallContext): Promise<void> {
      await untilResumed(store, signal)
      const { initial, watch } = store.watch((view) => [...view.list('gitSource')], { kinds: ['gitSource'] })
      const close = (): void => watch.close()
      const send = (stack: string): Promise<void> =>
        replies.write({ stack, source: store.view((view) => view.get('gitSource', stack)) })
      signal.addEventListener('abort', close, { once: true })
      try {
        for (const { id } of initial) await send(id)
        for await (const { changes } of watch.commits)
          for (const { kind, object } of changes) if (kind === 'gitSource') await send(object.id)
      } finally {
        signal.removeEventListener('abort', close)
        close()
      }
    },

    async recordGitResult(result: GitResult, { signal }: CallContext): Promise<GitSourceChange> {
      await store.update((view) => recordResult(view, result, readDate(clock).latestMs), signal)
      return { stack: result.stack, source: store.view((view) => view.get('gitSource', result.stack)) }
    },
  }
}

async function parseChange(json: string): Promise<StackGitUpdate> {
  // Imported lazily, because no other call needs the schema library in the manager's process.
  const { parseUpdate } = await import('../../../shared/api-types/git-update.ts')
  return parseUpdate(json)
}

/**
 * Waits until automation is no longer paused. One check before the watch is enough, because a pause begins only when a
 * manager is restored.
 */
async function untilResumed(store: Store, signal: AbortSignal): Promise<void> {
  if (!store.view(isAutomationPaused)) return
  const resumed = Promise.withResolvers<undefined>()
  const unsubscribe = store.onCommit(() => {
    if (!store.view(isAutomationPaused)) resumed.resolve(undefined)
  })
  await untilAborted(resumed.promise, signal).finally(unsubscribe)
}

/** Returns the calling user, or undefined for an admin. */
function userOf(view: ReadView, { caller }: CallContext): StoredUser | undefined {
  if (caller.kind !== 'user') return undefined
  const user = findDeployer(view, caller.userId)
  if (user === undefined) throw permissionDenied('user-removed', 'the user was removed')
  return user
}

const noRepository = (stack: string): Error => notFound('no-repository', `stack ${stack} follows no repository`)

/** Finds the source of a stack or preview. A source that the user may not see is reported as missing. */
function findSource(view: ReadView, user: StoredUser | undefined, stack: string): GitSource {
  const source = view.get('gitSource', stack) ?? findPreviewSource(view, stack)
  if (source === undefined || source.url === '' || !maySee(user, source.id)) throw noRepository(stack)
  return source
}

function requireDeployer(view: ReadView, user: StoredUser | undefined, stack: string): void {
  if (user !== undefined) actForStack({ user, facts: view, images: [] }, stack)
}

/**
 * Delegates the stack if its commits have no admin permissions, and returns its new grants. An admin can undo that with
 * `--git-admin` until the first commit is released.
 */
function delegate(view: WriteView, { id, url, adminRights }: GitSource, change: StackGitUpdate): string | undefined {
  if (change.AdminRights === true && (findAccount(view, id).delegated === true || listDeployers(view, id).length > 0))
    throw failedPrecondition(
      'admin-only',
      `--git-admin needs an admin-only stack, but ${id} is delegated, which is permanent; deploy a new stack with "--data-from ${id}" from a checkout, and connect that`,
    )
  const keepsWriters = followsAsDeployer(view, id) && view.get('gitSource', id)?.url === url
  return adminRights || keepsWriters ? undefined : prepareDelegation(view, id)
}

/** If the change delegates the stack, returns the grants that it gets, as options of `essaim stack grant`. */
function update(
  view: WriteView,
  { random, user }: { readonly random: Random; readonly user: StoredUser | undefined },
  stack: string,
  change: StackGitUpdate,
): string | undefined {
  const ofPreview = findPreviewSource(view, stack)
  const current = ofPreview ?? view.get('gitSource', stack) ?? GitSource.create({ id: stack })
  requireDeployer(view, user, current.id)
  if (ofPreview && Object.keys(change).some((key) => key !== 'Redeploy' && key !== 'Confirmed'))
    throw invalidArgument('bad-repository', `${stack} is a preview; change the settings of ${current.id}`)
  if (change.Confirmed !== undefined && change.Redeploy !== true) {
    const [flag = '--confirm'] = toChoiceFlags(change.Confirmed)
    throw invalidArgument('bad-repository', `${flag} is for one release, so it needs --redeploy`)
  }
  const next = applySettings({ view, random, user }, current, change)
  if (GitSource.encode({ ...next, branches: [] }).finish().length > MAX_SETTINGS_BYTES)
    throw resourceExhausted('bad-repository', 'the settings of a repository may have 64 KiB')
  const granted = delegate(view, next, change)
  const branches = next.branches.map((branch) => {
    if (change.Redeploy === true && branch.stack === stack)
      return { ...branch, commit: '', digest: '', reported: '', confirmed: change.Confirmed ?? [] }
    // Drop the confirmations: a deployer's consent must not apply to a release with admin permissions.
    return isOutdated(branch, current, next) ? { ...branch, commit: '', confirmed: [] } : branch
  })
  writeSource(view, {
    ...next,
    branches,
    revision: current.revision + 1,
    pollRequests: current.pollRequests + 1,
    listed: next.listed && current.previews?.pattern === next.previews?.pattern,
    error: '',
    statusError: '',
  })
  return granted
}

/** Returns true if the branch's last commit would produce a different release with the new settings. */
function isOutdated(branch: GitBranch, before: GitSource, after: GitSource): boolean {
  if (branch.stack === '' || branch.removing) return false
  if (before.url !== after.url || !isDeepStrictEqual(before.files, after.files)) return true
  if (!isPreviewBranch(after, branch)) return before.adminRights !== after.adminRights
  return (['domain', 'sleepMs', 'memoryBytes'] as const).some((key) => before.previews?.[key] !== after.previews?.[key])
}

/** Disconnects a stack, or lets a preview expire. `GitLoop` then removes the previews. */
function remove(view: WriteView, user: StoredUser | undefined, stack: string): void {
  const source = findSource(view, user, stack)
  const { id, meta, revision, branches } = source
  requireDeployer(view, user, id)
  if (stack === id) {
    writeSource(view, { ...GitSource.create({ id, revision: revision + 1 }), meta, branches })
    return
  }
  const expire = (branch: GitBranch): GitBranch =>
    branch.stack === stack ? { ...branch, commit: branch.head, removing: true } : branch
  writeSource(view, { ...source, branches: branches.map(expire) })
}

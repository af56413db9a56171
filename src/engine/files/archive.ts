/** Prepares the jobs of `docker cp` for a container, and reports them as events. */
import { addAbortSignal, type Readable } from 'node:stream'
import { permissionDenied } from '../../shared/base/errors.ts'
import { adaptOwners, runFileJob, type PathStat } from '../../runtime/file-jobs/index.ts'
import { resolveUser } from '../../runtime/spec/index.ts'
import { readAccounts, withRoot, type Owner } from '../../runtime/tree/index.ts'
import type { IdRanges } from '../../runtime/userns/index.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import { chooseOwners, hostIdsOf } from '../user-namespaces.ts'
import { holdPart, holdView, type HeldView } from './files-view.ts'
import { accountsOf } from './running-root.ts'

export interface PutOptions {
  readonly noOverwriteDirNonDir: boolean
  readonly copyUidGid: boolean
  /** See `ExtractIntoOptions`. */
  readonly keepsOwners: boolean
}

export interface Copy {
  readonly container: Container
  /** The container's name or id, as the client wrote it. */
  readonly reference: string
  readonly path: string
  readonly signal: AbortSignal | undefined
}

const seenFromInside = ({ uids, gids }: IdRanges): IdRanges => ({
  uids: { ...uids, first: 0 },
  gids: { ...gids, first: 0 },
})

function createJob(
  context: EngineContext,
  { container, reference, path, signal }: Copy,
  { view, mayHang, linkRules, signal: ended }: HeldView,
) {
  const hostIds = hostIdsOf(context, container)
  const owners = adaptOwners(chooseOwners(container, hostIds), mayHang)
  const ids = owners.kind === 'stack' ? seenFromInside(owners.ids) : hostIds
  return {
    request: { view, containerId: container.id, path, reference, ids, owners, linkRules },
    options: { mayHang, clock: context.options.clock, signal: AbortSignal.any([ended, ...(signal ? [signal] : [])]) },
  }
}

export async function statArchive(context: EngineContext, copy: Copy): Promise<PathStat> {
  using held = await holdView(context, copy.container, copy.path)
  const { request, options } = createJob(context, copy, held)
  return await runFileJob('statArchive', request, options)
}

export async function getArchive(
  context: EngineContext,
  copy: Copy,
): Promise<{ readonly stat: PathStat; readonly archive: Readable }> {
  using acquired = new DisposableStack()
  const held = acquired.use(await holdView(context, copy.container, copy.path))
  const { request, options } = createJob(context, copy, held)
  const { stat, archive } = await runFileJob('getArchive', request, options)
  context.events.container(copy.container, 'archive-path')
  const reading = acquired.move()
  return { stat, archive: addAbortSignal(held.signal, archive).once('close', () => reading.dispose()) }
}

/** @throws permission-denied `read-only` */
export async function putArchive(
  context: EngineContext,
  copy: Copy,
  upload: Readable,
  { noOverwriteDirNonDir, copyUidGid, keepsOwners }: PutOptions,
): Promise<void> {
  using held = await holdView(context, copy.container, copy.path)
  if (!held.writable) throw permissionDenied('read-only', 'container rootfs is marked read-only')
  const owner = copyUidGid ? await resolveOwner(context, copy) : undefined
  const { request, options } = createJob(context, copy, held)
  await runFileJob('putArchive', { ...request, owner, noOverwriteDirNonDir, keepsOwners }, { ...options, upload })
  context.events.container(copy.container, 'extract-to-dir')
}

async function resolveOwner(context: EngineContext, { container, signal }: Copy): Promise<Owner | undefined> {
  const { User } = container.facts.config
  if (User === '') return undefined
  // A stopped container has its users in the root file system, as at a start.
  using top = await holdPart(context, container, '/')
  const { root, isOfProcess } = top.view
  return resolveUser(
    User,
    [],
    isOfProcess ? await accountsOf(context, container, signal) : withRoot(root, readAccounts),
  )
}

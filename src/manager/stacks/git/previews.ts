/** The rights of previews, and their removal. */
import { isDeepStrictEqual } from 'node:util'
import { TaskState, UserSpec, type GitSource, type Network } from '../../../../proto/gen/objects.ts'
import { findDeployer, PREVIEW_GRANTS, stackAccountId } from '../../../shared/access/index.ts'
import { EssaimError } from '../../../shared/base/errors.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import { checkUnused } from '../../control/networks.ts'
import { putStackAccount } from '../../control/stack-grants.ts'
import { removeVolume } from '../../control/volumes.ts'
import { listReleases, removeRelease } from '../releases/records.ts'
import { removeService } from '../../service-versions.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { listOwned } from '../../stack-index.ts'

const MAX_TASKS = 20
/** Each takes up to three of a transaction's 200 changes. */
const REMOVALS_AT_ONCE = 25

/** Gives each preview its account, and tells the stack's account of them, so that the stack's users see them. */
export function writeAccounts(view: WriteView, { id, previews, branches }: GitSource): void {
  const account = findDeployer(view, stackAccountId(id))
  const withPreview = branches.filter(({ stack }) => stack !== id && stack !== '')
  const owners = Object.fromEntries(withPreview.map(({ stack }) => [stack, id]))
  if (!isDeepStrictEqual({ ...account?.previews }, owners)) putStackAccount(view, id, account?.spec, owners)
  if (previews === undefined) return
  for (const { stack } of withPreview.filter(({ removing }) => !removing)) {
    const wanted = toPreviewAccount(account?.spec, stack, previews.domain)
    const stored = view.get('user', stackAccountId(stack))?.spec
    const isCurrent = stored !== undefined && isDeepStrictEqual(UserSpec.fromPartial(stored), wanted)
    if (!isCurrent) putStackAccount(view, stack, wanted, { [stack]: id })
  }
}

/** A preview gets the limits of its stack, and only those grants that lead to none of the stack's data. */
function toPreviewAccount(ofStack: UserSpec | undefined, preview: string, domain: string): UserSpec {
  const inherited = Object.entries(ofStack?.grants ?? {}).filter(([grant]) => PREVIEW_GRANTS.includes(grant))
  return UserSpec.fromPartial({
    ...ofStack,
    annotations: { name: stackAccountId(preview) },
    grants: { ...Object.fromEntries(inherited), Stacks: { values: [preview] }, Domains: { values: [domain] } },
    tasks: Math.min(ofStack?.tasks || MAX_TASKS, MAX_TASKS),
  })
}

/** After `wrote`, the transaction may have no room for more. */
type RemovalProgress = 'wrote' | 'waits' | 'gone'

/** Removes as much of a preview as is possible now. Its volumes go last, and may wait for a node that is down. */
export function removeSome(view: WriteView, stack: string): RemovalProgress {
  const removals = new Removals()
  const releases = listReleases(view, stack)
  const services = listOwned(view, 'service', stack)
  // A release must go first, or it would bring services back.
  for (const release of releases) removals.attempt(() => removeRelease(view, release))
  for (const { id } of services) removals.attempt(() => removeService(view, id))
  if (releases.length > 0 || services.length > 0) return removals.progress

  removeUnusedFiles(view, stack, removals)
  const networks = listOwned(view, 'network', stack)
  const volumes = [...view.list('volume')].filter(({ labels }) => ownerOf(labels) === stack)
  // A task that stops may still report a new volume, so the networks keep the preview until all tasks have ended.
  if (!networks.some((network) => hasLiveTasks(view, network)))
    for (const network of networks) removals.attempt(() => removeNetwork(view, network))
  for (const volume of volumes.filter(({ removing }) => !removing))
    removals.attempt(() => removeVolume(view, volume, false))
  if (removals.progress === 'wrote' || networks.length > 0 || volumes.length > 0) return removals.progress

  if (view.get('stackVariables', stack) !== undefined) view.remove('stackVariables', stack)
  if (view.get('stackSettings', stack) !== undefined) view.remove('stackSettings', stack)
  putStackAccount(view, stack, undefined)
  return 'gone'
}

/** A file stays if an admin has given it to a service of another stack. */
function removeUnusedFiles(view: WriteView, stack: string, removals: Removals): void {
  for (const kind of ['secret', 'config'] as const) {
    const unused = listOwned(view, kind, stack).filter(({ id }) => [...view.servicesUsing(kind, id)].length === 0)
    for (const { id } of unused) removals.attempt(() => view.remove(kind, id))
  }
}

const hasLiveTasks = (view: ReadView, { id }: Network): boolean =>
  [...view.tasks({ networkId: id })].some(({ status }) => (status?.state ?? 0) <= TaskState.RUNNING)

function removeNetwork(view: WriteView, network: Network): void {
  checkUnused(view, network)
  view.remove('network', network.id)
}

/** Counts the removals of one transaction. */
class Removals {
  #count = 0

  get progress(): RemovalProgress {
    return this.#count > 0 ? 'wrote' : 'waits'
  }

  /** Leaves the removal to a later round if the transaction is full, or the object is still in use. */
  attempt(remove: () => void): void {
    if (this.#count >= REMOVALS_AT_ONCE) return
    try {
      remove()
      this.#count += 1
    } catch (error) {
      if (!(error instanceof EssaimError)) throw error
    }
  }
}

/** Maintains the accounts of previews, and removes previews. */
import { isDeepStrictEqual } from 'node:util'
import { TaskState, UserSpec, type GitSource, type Network } from '../../../../proto/gen/objects.ts'
import { findAccount, PREVIEW_GRANTS, stackAccountId } from '../../../shared/access/index.ts'
import { EssaimError } from '../../../shared/base/errors.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import { checkUnused } from '../../control/networks.ts'
import { putStackAccount } from '../../access/stack-accounts.ts'
import { removeVolume } from '../../control/volumes.ts'
import { listReleases, removeRelease } from '../releases/model/records.ts'
import { removeService } from '../../task-rules/service-versions.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { listOwned } from '../../facts/stack-index.ts'
import { forgetTags } from '../releases/model/tags.ts'

const MAX_TASKS = 20
/** Each removal takes up to three of the 200 changes that fit into a transaction. */
const REMOVALS_PER_BATCH = 25

/**
 * Creates or updates the account of each preview. Also lists the previews in the stack's account, which makes them
 * visible to the stack's users.
 */
export function writeAccounts(view: WriteView, { id, previews, branches }: GitSource): void {
  const account = findAccount(view, id)
  const withPreview = branches.filter(({ stack }) => stack !== id && stack !== '')
  const owners = Object.fromEntries(withPreview.map(({ stack }) => [stack, id]))
  if (!isDeepStrictEqual({ ...account.previews }, owners)) putStackAccount(view, { ...account, previews: owners })
  if (previews === undefined) return
  for (const { stack } of withPreview.filter(({ removing }) => !removing)) {
    const desired = toPreviewAccount(account.spec, stack, previews.domain)
    const stored = view.get('user', stackAccountId(stack))?.spec
    const isCurrent = stored !== undefined && isDeepStrictEqual(UserSpec.fromPartial(stored), desired)
    if (!isCurrent) putStackAccount(view, { ...findAccount(view, stack), spec: desired, previews: { [stack]: id } })
  }
}

/** Builds a preview's account. It inherits the stack's limits, but no grant that exposes the stack's data. */
function toPreviewAccount(ofStack: UserSpec | undefined, preview: string, domain: string): UserSpec {
  const inherited = Object.entries(ofStack?.grants ?? {}).filter(([grant]) => PREVIEW_GRANTS.includes(grant))
  return UserSpec.fromPartial({
    ...ofStack,
    annotations: { name: stackAccountId(preview) },
    grants: { ...Object.fromEntries(inherited), Stacks: { values: [preview] }, Domains: { values: [domain] } },
    tasks: Math.min(ofStack?.tasks || MAX_TASKS, MAX_TASKS),
  })
}

/** After `wrote`, the transaction may have no room for more changes. */
type RemovalProgress = 'wrote' | 'waits' | 'gone'

/**
 * Removes as many of a preview's objects as possible now. Volumes are removed last, and may have to wait for a node
 * that is down.
 */
export function removeSome(view: WriteView, stack: string): RemovalProgress {
  const removals = new Removals()
  const releases = listReleases(view, stack)
  const services = listOwned(view, 'service', stack)
  // Remove the releases first, because a release in progress would recreate the services.
  for (const release of releases) removals.attempt(() => removeRelease(view, release))
  for (const { id } of services) removals.attempt(() => removeService(view, id))
  if (releases.length > 0 || services.length > 0) return removals.progress

  removeUnusedFiles(view, stack, removals)
  const networks = listOwned(view, 'network', stack)
  const volumes = [...view.list('volume')].filter(({ labels }) => ownerOf(labels) === stack)
  // A stopping task may still report a new volume. Keeping the networks until all tasks have stopped prevents the
  // removal from finishing before that report.
  if (!networks.some((network) => hasLiveTasks(view, network)))
    for (const network of networks) removals.attempt(() => removeNetwork(view, network))
  for (const volume of volumes.filter(({ removing }) => !removing))
    removals.attempt(() => removeVolume(view, volume, false))
  if (removals.progress === 'wrote' || networks.length > 0 || volumes.length > 0) return removals.progress

  if (view.get('stackVariables', stack) !== undefined) view.remove('stackVariables', stack)
  if (view.get('stackSettings', stack) !== undefined) view.remove('stackSettings', stack)
  forgetTags(view, stack)
  putStackAccount(view, { ...findAccount(view, stack), spec: undefined })
  return 'gone'
}

/** Removes the preview's secrets and configs, unless an admin has given them to another stack's service. */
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

  /** Tries a removal. Leaves it to a later round if the transaction is full or the object is still in use. */
  attempt(remove: () => void): void {
    if (this.#count >= REMOVALS_PER_BATCH) return
    try {
      remove()
      this.#count += 1
    } catch (error) {
      if (!(error instanceof EssaimError)) throw error
    }
  }
}

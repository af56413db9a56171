/** The rights of previews, and their removal. */
import { isDeepStrictEqual } from 'node:util'
import { TaskState, UserSpec, type GitSource } from '../../../../proto/gen/objects.ts'
import { findDeployer, PREVIEW_GRANTS, stackAccountId } from '../../../shared/access/index.ts'
import { EssaimError } from '../../../shared/base/errors.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import { checkUnused } from '../../control/networks.ts'
import { putStackAccount } from '../../control/stack-grants.ts'
import { removeVolume } from '../../control/volumes.ts'
import { listReleases, removeRelease } from '../releases/records.ts'
import { removeService } from '../../service-versions.ts'
import type { WriteView } from '../../store/index.ts'

const MAX_TASKS = 20
/** Each takes up to three of a transaction's 200 changes. */
const REMOVALS_AT_ONCE = 25

/** Gives each preview its account, and tells the stack's account of them, so that the stack's users see them. */
export function writeAccounts(view: WriteView, { id, previews, branches }: GitSource): void {
  const stored = view.get('user', stackAccountId(id))
  const own = findDeployer(view, stackAccountId(id))?.spec
  const stacks = branches.filter(({ stack }) => stack !== id && stack !== '')
  const names = Object.fromEntries(stacks.map(({ stack }) => [stack, id]))
  if (!isDeepStrictEqual({ ...stored?.previews }, names)) putStackAccount(view, id, own, names)
  const inherited = Object.entries(own?.grants ?? {}).filter(([grant]) => PREVIEW_GRANTS.includes(grant))
  for (const { stack, removing } of stacks) {
    if (removing || previews === undefined) continue
    const grants = {
      ...Object.fromEntries(inherited),
      Stacks: { values: [stack] },
      Domains: { values: [previews.domain] },
    }
    const tasks = Math.min(own?.tasks || MAX_TASKS, MAX_TASKS)
    const spec = UserSpec.fromPartial({ ...own, annotations: { name: stackAccountId(stack) }, grants, tasks })
    const current = view.get('user', stackAccountId(stack))?.spec
    if (!isDeepStrictEqual(current && UserSpec.fromPartial(current), spec))
      putStackAccount(view, stack, spec, { [stack]: id })
  }
}

/** Removes as much of a preview as is possible now. Its volumes go last, and may wait for a node that is down. */
export function removeSome(view: WriteView, stack: string): 'wrote' | 'waits' | 'gone' {
  const listOwn = <K extends 'service' | 'network' | 'secret' | 'config'>(kind: K) =>
    [...view.list(kind)].filter(({ spec }) => ownerOf(spec?.annotations?.labels) === stack)
  // A release must go first, or it would bring services back.
  const first = [
    ...listReleases(view, stack).map((release) => () => removeRelease(view, release)),
    ...listOwn('service').map((service) => () => removeService(view, service.id)),
  ]
  if (first.length > 0) return removeEach(first)
  const networks = listOwn('network')
  const volumes = [...view.list('volume')].filter(({ labels }) => ownerOf(labels) === stack)
  // A task that stops may still report a new volume.
  const hasTasks = networks.some(({ id }) =>
    [...view.tasks({ networkId: id })].some(({ status }) => (status?.state ?? 0) <= TaskState.RUNNING),
  )
  const files = (['secret', 'config'] as const).flatMap((kind) =>
    listOwn(kind).flatMap(({ id }) =>
      [...view.servicesUsing(kind, id)].length > 0 ? [] : () => view.remove(kind, id),
    ),
  )
  if (files.length + networks.length + volumes.length > 0)
    return removeEach([
      ...files,
      ...(hasTasks ? [] : networks).map((network) => () => {
        checkUnused(view, network)
        view.remove('network', network.id)
      }),
      ...volumes.flatMap((volume) => (volume.removing ? [] : () => removeVolume(view, volume, false))),
    ])
  if (view.get('stackVariables', stack) !== undefined) view.remove('stackVariables', stack)
  putStackAccount(view, stack, undefined)
  return 'gone'
}

/** Skips those that are refused because their object is still in use. */
function removeEach(removals: readonly (() => void)[]): 'wrote' | 'waits' {
  let count = 0
  for (const remove of removals) {
    try {
      if (count < REMOVALS_AT_ONCE) remove()
      count += 1
    } catch (error) {
      if (!(error instanceof EssaimError)) throw error
    }
  }
  return count > 0 ? 'wrote' : 'waits'
}

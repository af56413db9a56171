/** Delegates a stack. See docs/design/access.md. */
import { UserSpec, type StoredUser } from '../../../proto/gen/objects.ts'
import { findAccount, formatOptions, grantsOf, imagesIn, isDelegated } from '../../shared/access/index.ts'
import { isGrantable, listMisfits, validateUserSpec, type MissingGrant } from '../../shared/access/index.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { repositoryOf } from '../../shared/syntax/image-reference.ts'
import { putStackAccount } from '../stack-accounts.ts'
import { listOwned } from '../stack-index.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import { requireChangeable } from './containment.ts'

type Grant = Pick<MissingGrant, 'grant' | 'value'>

/**
 * Grants an admin-only stack what it already uses. Call this before a deployer or a repository gets the stack.
 * @returns the new grants, as options of `essaim stack grant`
 * @throws failed-precondition `admin-only`; conflict `release-in-progress`
 */
export function prepareDelegation(view: WriteView, stack: string): string {
  const wasDelegated = isDelegated(view, stack)
  // The services of a running release need not fit the grants, and some are not stored yet.
  if (!wasDelegated) requireChangeable(view, stack)
  return wasDelegated ? '' : grantUses(view, stack)
}

function grantUses(view: WriteView, stack: string): string {
  const before = findAccount(view, stack)
  // A grant could remove an obstacle, such as a volume with a device. Only an admin's own command may decide that.
  const grantable = listMisfits(view, before).filter(({ obstacle }) => obstacle === undefined)
  const used = [...grantable.flatMap(({ missing }) => missing), ...listImages(view, stack)]
  const added = used.filter(({ grant, value }) => !grantsOf(before, grant).includes(value))
  const account = withGrants(before, added)
  const [misfit] = listMisfits(view, account)
  if (misfit !== undefined) {
    const problem = misfit.obstacle ?? `it may not ${misfit.missing[0]?.action ?? ''}`
    throw failedPrecondition(
      'admin-only',
      `cannot delegate ${stack}, because of its service ${misfit.service}: ${problem}`,
    )
  }
  validateUserSpec(account.spec)
  if (added.length > 0) putStackAccount(view, account)
  return formatOptions(added)
}

function withGrants(account: StoredUser, added: readonly Grant[]): StoredUser {
  const { spec = UserSpec.create() } = account
  const lists = [...Map.groupBy(added, ({ grant }) => grant)].map(([grant, own]) => {
    const values = [...new Set([...grantsOf(account, grant), ...own.map(({ value }) => value)])]
    return [grant, { values }] as const
  })
  return { ...account, spec: { ...spec, grants: { ...spec.grants, ...Object.fromEntries(lists) } } }
}

/** Lists the images that the services run or were built on. The leader cannot tell which of them are public. */
function listImages(view: ReadView, stack: string): readonly Grant[] {
  const running = listOwned(view, 'service', stack).flatMap(({ spec }) => imagesIn(spec?.task))
  const bases = view
    .byName('releaseImages', stack)
    .filter(({ builds }) => builds.some(({ image }) => running.includes(image)))
    .flatMap(({ builds }) => builds.flatMap((build) => Object.values(build.bases)))
  return [...running, ...bases]
    .map(repositoryOf)
    .filter((value) => !/^[^/]+\.invalid\//.test(value) && isGrantable('Images', value))
    .map((value) => ({ grant: 'Images', value }))
}

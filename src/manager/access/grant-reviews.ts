/**
 * Asks admins to review the wide grants from version 0.4, and the grants of images from 0.5. These versions added them
 * when they delegated a stack, and did not record which grants an admin had chosen. They stay in force, so that the
 * upgrade stops no deployment.
 */
import type { StoredUser } from '../../../proto/gen/objects.ts'
import { formatOptions, grantsOf, isDelegated, isGrantable, isStackAccount } from '../../shared/access/index.ts'
import { listGrants, listMisfits, listWideGrants, toGrantKey, type Grant } from '../../shared/access/index.ts'
import type { UnreviewedGrant } from '../../shared/problems/index.ts'
import { putStackAccount } from './stack-accounts.ts'
import type { ReadView, WriteView } from '../store/contract.ts'

const stackOf = (account: StoredUser): string => grantsOf(account, 'Stacks')[0] ?? ''

/**
 * Marks the wide grants of all delegated stacks. A stack with a service or a task that amounts to root is closed to its
 * deployers. Call this in the transaction that reaches `GRANT_REVIEWS_LEVEL`.
 */
export function beginGrantReviews(view: WriteView): void {
  for (const stored of listDelegatedAccounts(view)) {
    const account = withoutRootDirectories(stored)
    const wide = listWideGrants(view, account, listGrants(account))
    const hasObstacle = listMisfits(view, account).some(({ obstacle }) => obstacle !== undefined)
    putStackAccount(view, withUnreviewed({ ...account, undecided: hasObstacle || account.undecided }, wide))
  }
}

/** Marks the grants of images. Call this in the transaction that reaches `IMAGE_REVIEWS_LEVEL`. */
export function beginImageReviews(view: WriteView): void {
  for (const account of listDelegatedAccounts(view)) {
    const images = listGrants(account).filter(({ grant }) => grant === 'Images')
    const others = listUnreviewed(account).filter(({ grant }) => grant !== 'Images')
    if (images.length > 0) putStackAccount(view, withUnreviewed(account, [...others, ...images]))
  }
}

/** Leaves out previews, which get their grants from their stack. */
function listDelegatedAccounts(view: ReadView): readonly StoredUser[] {
  const isPreview = (account: StoredUser): boolean => Object.hasOwn(account.previews, stackOf(account))
  const accounts = [...view.list('user')].filter(isStackAccount)
  return accounts.filter((account) => !isPreview(account) && isDelegated(view, stackOf(account)))
}

/** Version 0.4 accepted some directories whose code runs as root. */
function withoutRootDirectories(account: StoredUser): StoredUser {
  if (account.spec === undefined) return account
  const { HostFolders, ...others } = account.spec.grants
  const values = HostFolders?.values.filter((value) => isGrantable('HostFolders', value)) ?? []
  const grants = values.length === 0 ? others : { ...others, HostFolders: { values } }
  return { ...account, spec: { ...account.spec, grants } }
}

function withUnreviewed(account: StoredUser, grants: readonly Grant[]): StoredUser {
  return { ...account, unreviewed: grants.length === 0 ? undefined : { values: grants.map(toGrantKey) } }
}

const listUnreviewed = (account: StoredUser): readonly Grant[] =>
  listGrants(account).filter((grant) => account.unreviewed?.values.includes(toGrantKey(grant)))

/**
 * Ends the review of the grants that an admin has revoked, or has granted again.
 * @param reviewed the keys of the latter
 */
export function withoutReviewed(account: StoredUser, reviewed: readonly string[]): StoredUser {
  const remaining = listUnreviewed(account).filter((grant) => !reviewed.includes(toGrantKey(grant)))
  return withUnreviewed(account, remaining)
}

/** Lists the grants that `essaim status` must show. */
export function listUnreviewedGrants(view: ReadView): readonly UnreviewedGrant[] {
  const accounts = [...view.list('user')].filter(({ unreviewed }) => unreviewed !== undefined)
  return accounts.flatMap((account) =>
    listUnreviewed(account).map((grant) => {
      // A deployer who uses the whole grant makes it look harmless. That must not end its review.
      const [wide] = listWideGrants(view, account, [grant])
      const allows = wide?.allows ?? 'do more than it did before the upgrade, or use what another stack had then'
      return { stack: stackOf(account), option: formatOptions([grant]), allows }
    }),
  )
}

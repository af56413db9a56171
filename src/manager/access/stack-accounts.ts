/** Stores the grants of stacks, and which stacks are delegated. `src/shared/access` says what follows from that. */
import type { ApiSettings, StoredUser, UserSpec } from '../../../proto/gen/objects.ts'
import { findAccount, hasOwnGrants, hasStackLimits, listKnownStacks, listMisfits } from '../../shared/access/index.ts'
import { deriveAccount, withoutOwnGrants } from '../../shared/access/index.ts'
import type { WriteView } from '../store/contract.ts'

/** Stores the account of a stack, or removes it if it says nothing. Its spec must have passed `validateUserSpec`. */
export function putStackAccount(view: WriteView, account: StoredUser): void {
  const stored = view.get('user', account.id)
  if (!isEmpty(account)) view[stored ? 'update' : 'create']('user', { ...account, meta: stored?.meta })
  else if (stored !== undefined) view.remove('user', account.id)
  announceUsers(view)
}

function announceUsers(view: WriteView): void {
  const cluster = view.cluster()
  if (cluster?.api !== undefined) view.update('cluster', { ...cluster, api: nextRevision(cluster.api) })
}

/** The new revision makes every manager read the users again. */
export const nextRevision = (api: ApiSettings): ApiSettings => ({ ...api, revision: api.revision + 1 })

const isEmpty = ({ spec, previews, delegated }: StoredUser): boolean =>
  spec === undefined || (grantsNothing(spec) && Object.keys(previews).length === 0 && delegated !== true)

const grantsNothing = (spec: UserSpec): boolean =>
  Object.keys(spec.grants).length === 1 && spec.imageBytes === 0 && !hasStackLimits(spec)

/** Makes a stack stay delegated, even after its deployers and its repository are gone. */
export function markDelegated(view: WriteView, stack: string): void {
  const account = findAccount(view, stack)
  if (account.delegated !== true) putStackAccount(view, { ...account, delegated: true })
}

/** Moves the grants of users to their stacks. Call it in the transaction that reaches `DELEGATION_LEVEL`. */
export function moveGrantsToStacks(view: WriteView): void {
  const accounts = listKnownStacks(view).flatMap((stack) => deriveAccount(view, stack) ?? [])
  for (const account of accounts) {
    const exceedsGrants = listMisfits(view, account).length > 0
    putStackAccount(view, { ...account, undecided: exceedsGrants || undefined })
  }
  for (const user of [...view.list('user')].filter(hasOwnGrants)) view.update('user', withoutOwnGrants(user))
  announceUsers(view)
}

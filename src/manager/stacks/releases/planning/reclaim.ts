/**
 * Makes a delegated stack admin-only, by a release that takes no code from the stack. The stack stays delegated until
 * that release completes, because a failure brings the deployers' services back.
 */
import type { DesiredStack, ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { ADMIN, findAccount, followsAsDeployer, isDelegated, listDeployers } from '../../../../shared/access/index.ts'
import { nameOf, refusal } from '../../../../shared/access/index.ts'
import { failedPrecondition } from '../../../../shared/base/errors.ts'
import { DELEGATION_LEVEL, requireLevel } from '../../../../shared/base/feature-level.ts'
import { listKeptContents } from '../../../control/stack-contents.ts'
import { putStackAccount } from '../../../stack-accounts.ts'
import { listServices } from '../../../stack-index.ts'
import type { Draft } from './draft.ts'
import { listReleases, removeRelease } from '../model/records.ts'
import type { Run } from '../run.ts'
import { actorOf } from '../model/writes.ts'

export const isReclaiming = ({ target }: ReleaseRequest): boolean =>
  target?.$case === 'desired' && target.value.reclaims === true

/**
 * Checks that nobody else can write to the stack any more, and asks about the data that stays. Returns the stack with
 * `prune`, so that no other service stays.
 * @throws permission-denied `not-granted`; failed-precondition `admin-only`, `feature-level`
 */
export function planReclaim({ writer, questions }: Draft, desired: DesiredStack): DesiredStack {
  const { view, stack, deployerId } = writer
  const { user } = actorOf(writer)
  if (deployerId !== ADMIN && user !== undefined) throw refusal(user, 'AdminOnly', `make ${stack} admin-only`)
  requireLevel(view.cluster()?.featureLevel ?? 0, DELEGATION_LEVEL, 'a stack can be made admin-only')
  const refuse = (why: string): Error => failedPrecondition('admin-only', `cannot make ${stack} admin-only: ${why}`)
  if (view.byName('gitSource', stack).length > 0) throw refuse('it is a preview')
  if (!isDelegated(view, stack)) throw refuse('it already is; deploy without --admin-only')
  const commands = [
    ...listDeployers(view, stack).map((each) => `"essaim user update ${nameOf(each)} --stack-rm ${stack}"`),
    ...(followsAsDeployer(view, stack) ? [`"essaim stack update --disconnect ${stack}"`] : []),
  ]
  if (commands.length > 0) throw refuse(`others can still write to it; first run ${commands.join(' and ')}`)

  const kept = listKeptContents(view, stack)
  const trust = kept.length === 0 ? '' : `. It would trust what its deployers may have written: ${kept.join('; ')}`
  const Text = `${stack} would become admin-only, replace all its tasks, and lose its earlier releases and webhooks${trust}`
  questions.push({ ID: 'admin-only', Text })
  return { ...desired, prune: true }
}

/** Forgets the earlier versions and the webhook of one service. Returns false if none has any left. */
export function forgetOneService({ view, release }: Run): boolean {
  const service = listServices(view, release.stack).find(
    ({ id, previousSpec, imageUpdate }) => previousSpec ?? view.get('serviceVersions', id) ?? imageUpdate?.webhookToken,
  )
  if (service === undefined) return false
  const imageUpdate = service.imageUpdate && { ...service.imageUpdate, webhookToken: '' }
  view.update('service', { ...service, previousSpec: undefined, previousSpecVersion: 0, imageUpdate })
  if (view.get('serviceVersions', service.id) !== undefined) view.remove('serviceVersions', service.id)
  return true
}

/** Call this in the transaction that completes the release. The nodes then delete the deployers' build cache. */
export function completeReclaim({ view, release }: Run): void {
  for (const earlier of listReleases(view, release.stack)) if (earlier.id !== release.id) removeRelease(view, earlier)
  putStackAccount(view, { ...findAccount(view, release.stack), delegated: undefined, undecided: undefined })
}

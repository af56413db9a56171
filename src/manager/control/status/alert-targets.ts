/** Stores the targets of alerts. */
import type { AlertTarget } from '../../../../proto/gen/objects.ts'
import { alreadyExists, invalidArgument, notFound, resourceExhausted } from '../../../shared/base/errors.ts'
import {
  hasSameAddress,
  hasSameSubscription,
  isDuplicate,
  requireTargetLevel,
} from '../../../shared/problems/alert-targets.ts'
import { isReadOnly } from '../../backup/index.ts'
import type { ReadView, WriteView } from '../../store/contract.ts'

const MAX_TARGETS = 20

export const listTargets = (view: ReadView): readonly AlertTarget[] => view.cluster()?.alerts?.targets ?? []

/** A restored cluster may be a drill. Its heartbeat would hide that the real cluster is dead. */
export const listActiveTargets = (view: ReadView): readonly AlertTarget[] =>
  listTargets(view).filter(({ format }) => format !== 'heartbeat' || !isReadOnly(view))

/**
 * Adds a target. If the cluster has it already, that one only gets the new sender and certificate authority.
 *
 * @throws already-exists `alert-target-exists`; resource-exhausted `too-many-alert-targets`; as `updateTarget`
 */
export function addTarget(view: WriteView, request: AlertTarget, id: string, nowMs: number): AlertTarget {
  checkTarget(view, request)
  const targets = listTargets(view)
  const same = targets.find((each) => isDuplicate(each, request) && ['', each.name].includes(request.name))
  if (same !== undefined)
    return updateTarget(view, { ...request, name: same.name, caPem: request.caPem || same.caPem }, nowMs)
  requireNewTarget(targets, request)
  const target = { ...request, name: chooseName(targets, request), id, createdAtMs: nowMs }
  writeTargets(view, [...targets, target])
  return target
}

/**
 * @throws not-found `no-such-alert-target`; invalid-argument `bad-alert-target`; failed-precondition `feature-level`
 */
export function updateTarget(view: WriteView, request: AlertTarget, nowMs: number): AlertTarget {
  checkTarget(view, request)
  const stored = findTarget(view, request.name)
  const subscribedAtMs = hasSameSubscription(stored, request) ? stored.subscribedAtMs : nowMs
  const target = { ...request, id: stored.id, createdAtMs: stored.createdAtMs, subscribedAtMs }
  writeTargets(
    view,
    listTargets(view).map((each) => (each.id === stored.id ? target : each)),
  )
  return target
}

/** @throws not-found `no-such-alert-target` */
export function removeTarget(view: WriteView, name: string): void {
  const { id } = findTarget(view, name)
  writeTargets(
    view,
    listTargets(view).filter((each) => each.id !== id),
  )
}

function findTarget(view: ReadView, name: string): AlertTarget {
  const target = listTargets(view).find((each) => each.name === name)
  if (target !== undefined) return target
  throw notFound('no-such-alert-target', `alert target ${name} not found; "essaim alert ls" lists them`)
}

function checkTarget(view: ReadView, target: AlertTarget): void {
  // A stored target without a URL would also break the command that lists the targets.
  if (!URL.canParse(target.url)) throw invalidArgument('bad-alert-target', 'the URL of the alert target is invalid')
  requireTargetLevel(target, view.cluster()?.featureLevel ?? 0)
}

/** One address may have several subscriptions, but only if the user shows that intent with a new name. */
function requireNewTarget(targets: readonly AlertTarget[], request: AlertTarget): void {
  const refuse = (text: string): Error => alreadyExists('alert-target-exists', `alert target ${text}`)
  const duplicate = targets.find((each) => isDuplicate(each, request))
  if (duplicate) throw refuse(`${duplicate.name} already sends the same messages to this address`)
  const changed = targets.find((each) => hasSameAddress(each, request) && ['', each.name].includes(request.name))
  if (changed)
    throw refuse(
      `${changed.name} already sends other messages to this address; change it with ` +
        `"essaim alert update ${changed.name}", or add a second target with another --name`,
    )
  if (targets.some(({ name }) => name === request.name))
    throw refuse(`${request.name} already exists; remove it, or choose another --name`)
}

function writeTargets(view: WriteView, targets: readonly AlertTarget[]): void {
  const cluster = view.cluster()
  if (targets.length > MAX_TARGETS)
    throw resourceExhausted('too-many-alert-targets', `a cluster can have ${MAX_TARGETS} alert targets; remove one`)
  if (cluster) view.update('cluster', { ...cluster, alerts: { targets } })
}

function chooseName(targets: readonly AlertTarget[], { name, format }: AlertTarget): string {
  const taken = new Set(targets.map((target) => target.name))
  let chosen = name || format
  for (let number = 2; taken.has(chosen); number += 1) chosen = `${format}${number}`
  return chosen
}

/** Compares targets of alerts, and decides which stacks they hear of. Pure. */
import type { AlertTarget } from '../../../proto/gen/objects.ts'
import { ALERT_SUBSCRIPTIONS_LEVEL, requireLevel } from '../base/feature-level.ts'

/** Stands for all stacks in `Problem.stacks`. No stack can have this name. */
export const EVERY_STACK = '*'

/** Returns true if the target hears of something that affects these stacks. */
export function followsAny({ subscription }: AlertTarget, stacks: readonly string[]): boolean {
  const followed = subscription?.stacks ?? []
  return followed.length === 0 || stacks.some((stack) => stack === EVERY_STACK || followed.includes(stack))
}

export const subscribedAtMs = (target: AlertTarget): number => target.subscribedAtMs ?? target.createdAtMs

function toAddressKey({ url, format, recipients }: AlertTarget): string {
  const distinct = new Set(recipients.map((address) => address.toLowerCase()))
  return JSON.stringify([url, format, [...distinct].sort()])
}

const toSubscriptionKey = ({ subscription }: AlertTarget): string =>
  JSON.stringify([subscription?.stacks, subscription?.severity, subscription?.releases])

export const hasSameAddress = (left: AlertTarget, right: AlertTarget): boolean =>
  toAddressKey(left) === toAddressKey(right)

export const hasSameSubscription = (left: AlertTarget, right: AlertTarget): boolean =>
  toSubscriptionKey(left) === toSubscriptionKey(right)

export const isDuplicate = (left: AlertTarget, right: AlertTarget): boolean =>
  hasSameAddress(left, right) && hasSameSubscription(left, right)

/** @throws failed-precondition `feature-level` */
export function requireTargetLevel({ subscription }: AlertTarget, inForce: number): void {
  if (subscription !== undefined)
    requireLevel(inForce, ALERT_SUBSCRIPTIONS_LEVEL, 'alert targets can choose stacks, a severity and releases')
}

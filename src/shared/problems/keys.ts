/** Finds the keys and passkeys that are about to expire. */
import { KEY_WARNING_MS } from '../api-types/keys.ts'
import { formatRfc3339 } from '../base/units.ts'
import type { CheckedKey, StatusFacts } from './facts.ts'
import { createFinding, type ProblemFinding } from './finding.ts'

/** The alert must not end as if all were well at the moment when the key stops working. */
const EXPIRED_MS = 7 * 24 * 3_600_000

export function findKeyProblems({ keys = [], dateMs }: StatusFacts): readonly ProblemFinding[] {
  const isNear = ({ notAfterMs }: CheckedKey): boolean =>
    notAfterMs - dateMs <= KEY_WARNING_MS && dateMs - notAfterMs <= EXPIRED_MS
  // One for each user, who could otherwise fill the alerts with keys of its own.
  return [...Map.groupBy(keys.filter(isNear), ({ userId }) => userId).values()].map((own) => {
    const key = own.reduce((a, b) => (a.notAfterMs <= b.notAfterMs ? a : b))
    const { id, userId, userName, notAfterMs, lastDateMs } = key
    const date = formatRfc3339(notAfterMs).slice(0, 10)
    const hasExpired = notAfterMs <= dateMs
    const remedy =
      !hasExpired && lastDateMs > notAfterMs
        ? 'Run "essaim key renew" on the machine that has it'
        : `An admin makes a new one with "essaim user link ${userName}"`
    return createFinding('key-expiry', `user/${userName}`, {
      subject: { type: 'user', id: userId, name: userName, stack: '' },
      message: `The ${key.kind} ${key.name || id} of user ${userName} ${hasExpired ? 'has expired' : 'expires'} on ${date}`,
      advice: `${remedy}; "essaim key rm ${id}" removes one that is not needed`,
    })
  })
}

/** Lets one refusal name the grants that all services of a release lack. */
import { adviseGrant, findAccount } from '../../../../shared/access/index.ts'
import { EssaimError, hasCode, permissionDenied } from '../../../../shared/base/errors.ts'
import type { Writer } from '../model/writes.ts'

/**
 * Plans each service, and continues after one that only lacks grants.
 * @throws the first error of `plan`; permission-denied `not-granted` with the command for all missing grants
 */
export function collectGrants<S, T>({ view, stack }: Writer, services: readonly S[], plan: (service: S) => T): T[] {
  const results: T[] = []
  const refusals: EssaimError[] = []
  for (const service of services) {
    try {
      results.push(plan(service))
    } catch (error) {
      if (hasCode(error, 'not-granted') && 'options' in error.facts) refusals.push(error)
      // After a refusal, the draft lacks a service, which can cause other errors.
      else if (refusals.length === 0 || !(error instanceof EssaimError)) throw error
    }
  }
  const [first] = refusals
  if (first === undefined) return results
  const account = findAccount(view, stack)
  const options = [...new Set(refusals.map(({ facts }) => String(facts['options'])))].join(' ')
  const message = first.message.replace(adviseGrant(account, String(first.facts['options'])), () =>
    adviseGrant(account, options),
  )
  throw permissionDenied('not-granted', message, { facts: { ...first.facts, options } })
}

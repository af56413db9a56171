/**
 * Makes a test or simulation fail if code in its process records a fault. Otherwise containment would hide our bugs.
 *
 * The runner and the simulator load this module first. A test that injects an error calls `expectFaults`.
 */
import { subscribe } from 'node:diagnostics_channel'
import { FAULT_CHANNEL, type FaultSite } from '../../src/shared/base/faults.ts'

let expectations = 0

subscribe(FAULT_CHANNEL, (message) => {
  if (expectations > 0) return
  const { site, error } = message as { readonly site: FaultSite; readonly error: unknown }
  const object = site.object === undefined ? '' : ` for ${site.object.type} ${site.object.id}`
  // Node turns the error of a subscriber into an uncaught exception, which the code under test cannot contain.
  throw new Error(`a fault was recorded in the ${site.part}${object}`, { cause: error })
})

/** Allows faults until the result is disposed: `using _ = expectFaults()`. */
export function expectFaults(): Disposable {
  expectations += 1
  return {
    [Symbol.dispose]() {
      expectations -= 1
    },
  }
}

/** The components that most parts need, for a test that moves the clock itself. */
import { systemClock } from '../../src/shared/base/clock.ts'
import { Faults } from '../../src/shared/base/faults.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { ManualClock } from './manual-clock.ts'

/** For a test that does not read the faults. Any fault still fails the test (expected-faults.ts). */
export const createFaults = (): Faults => new Faults({ clock: systemClock(), logger: silentLogger })

export function createBasics(clock = new ManualClock()) {
  return { clock, logger: silentLogger, faults: new Faults({ clock, logger: silentLogger }) }
}

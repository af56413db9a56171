/** The components that most parts need, for a test that moves the clock itself. */
import { Faults } from '../../src/shared/base/faults.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { ManualClock } from './manual-clock.ts'

export function createBasics(clock = new ManualClock()) {
  return { clock, logger: silentLogger, faults: new Faults({ clock, logger: silentLogger }) }
}

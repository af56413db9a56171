/** A short part of test/long/undo.test.ts. This seed has replicated volumes, and begins with a power cut. */
import { testMistakes } from '../kit/mistakes.ts'

testMistakes({ seed: 12, stepCount: 3 })

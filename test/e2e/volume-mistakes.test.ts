/** A short part of test/long/undo.test.ts. This seed has replicated volumes, and begins with a power cut. */
import { testMistakes } from '../kit/mistakes.ts'

// The episodes that are left out need several releases or points each.
testMistakes({ seed: 12, stepCount: 3, only: '(?<!entrypoint|disk|point)$' })

/** Generated mistakes and their fixes. `SEED=7 STEPS=30 ONLY=drain` chooses them. */
import { testMistakes } from '../kit/mistakes.ts'

testMistakes({
  seed: Number(process.env['SEED'] ?? 1),
  stepCount: Number(process.env['STEPS'] ?? 30),
  only: process.env['ONLY'] ?? '',
})

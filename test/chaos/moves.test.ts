/** Some faults in the middle of a move. test/long/moves.test.ts has all combinations. */
import { testMoveFaults } from './move-faults.ts'

testMoveFaults('chmove', [
  ['kill -9', 'target', 'the first copy'],
  ['a power cut', 'owner', 'the last copy'],
  ['kill -9', 'leader', 'the last copy'],
  ['a cancellation', 'leader', 'the last copy'],
])

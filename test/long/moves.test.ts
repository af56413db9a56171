/** Every fault of every node, in both copies of a move. */
import { FAULTS, testMoveFaults, VICTIMS, type MoveFault } from '../chaos/move-faults.ts'

const MOMENTS = ['the first copy', 'the last copy'] as const

testMoveFaults('longmove', [
  ...FAULTS.flatMap((fault) =>
    VICTIMS.flatMap((victim) => MOMENTS.map((moment): MoveFault => [fault, victim, moment])),
  ),
  ...MOMENTS.map((moment): MoveFault => ['a cancellation', 'leader', moment]),
])

/** Every fault of the leader and the client at every step of a release, and of the nodes that build and migrate. */
import { FAULTS, MOMENTS, testReleaseFaults, type ReleaseFault } from '../chaos/release-faults.ts'

const moments = Object.keys(MOMENTS) as (keyof typeof MOMENTS)[]

testReleaseFaults('longrel', [
  ...moments.map((moment): ReleaseFault => ['kill -9', 'client', moment]),
  ...FAULTS.flatMap((fault): ReleaseFault[] => [
    ...moments.map((moment): ReleaseFault => [fault, 'leader', moment]),
    [fault, 'build node', 'the build'],
    [fault, "migration's node", 'the migration'],
  ]),
])

/** Some faults in the middle of a release. test/long/release-faults.test.ts has all combinations. */
import { testReleaseFaults } from './release-faults.ts'

testReleaseFaults('chrel', [
  ['a power cut', 'build node', 'the build'],
  ['kill -9', 'client', 'the update'],
  ['a network cut', "migration's node", 'the migration'],
  ['kill -9', 'leader', 'the way back'],
])

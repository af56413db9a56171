/** Also run this with cgroup v2: `npm run test:vm -- test/integration/engine/memory-survivors.test.ts`. */
// Runs alone: a node must get the CPU in time to react to the use of memory.
import { startSmallEngine, testWhoSurvives } from '../../kit/memory-survivors.ts'

testWhoSurvives(await startSmallEngine(400))

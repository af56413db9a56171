/** Shows that the simulation of replicated volumes can fail. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { runCommand } from '../../../kit/cluster.ts'

const SIMULATOR = join(import.meta.dirname, '../../../sim/main.ts')
const TWO_SERVERS = /serve the same volume/

/** The three bugs that matter most. `npm run sim -- --plant NAME` tries the others. */
const FINDINGS = {
  'no-lease': TWO_SERVERS,
  'wall-clock-lease': TWO_SERVERS,
  'stale-replica': /max-lag and the lease allow/,
}

for (const [plant, finding] of Object.entries(FINDINGS))
  test(`the simulator finds the planted bug ${plant} in replicated volumes`, async () => {
    const { stdout } = await runCommand(process.execPath, [SIMULATOR, '--plant', plant, '--seeds', '1..2000'])
    assert.match(stdout, finding)
  })

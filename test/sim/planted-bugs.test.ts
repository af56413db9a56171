/**
 * Shows that the simulations of volumes can fail, with the bugs that matter most. `npm run sim -- --plant NAME` tries
 * the others.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { runCommand } from '../kit/cluster.ts'

const SIMULATOR = join(import.meta.dirname, 'main.ts')
const TIMEOUT_MS = 540_000
const TWO_SERVERS = /serve the same volume/

const SIMULATIONS = [
  {
    subject: 'volumes',
    seeds: '1..200',
    findings: { 'ignored-generation': /rule 1/, 'start-beside-rival': /rule 2/, 'second-remote-server': /rule 3/ },
  },
  {
    subject: 'replicated volumes',
    seeds: '1..2000',
    findings: {
      'no-lease': TWO_SERVERS,
      'wall-clock-lease': TWO_SERVERS,
      'stale-replica': /max-lag and the lease allow/,
    },
  },
]

for (const { subject, seeds, findings } of SIMULATIONS)
  for (const [plant, finding] of Object.entries(findings))
    test(`the simulator finds the planted bug ${plant} in ${subject}`, async () => {
      const flags = ['--plant', plant, '--seeds', seeds]
      const { stdout } = await runCommand(process.execPath, [SIMULATOR, ...flags], { timeoutMs: TIMEOUT_MS })
      assert.match(stdout, finding)
    })

/** Shows that the simulation of volumes can fail. `npm run sim -- --plant NAME` tries the other bugs. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { runCommand } from '../../../kit/cluster.ts'

const SIMULATOR = join(import.meta.dirname, '../../../sim/main.ts')

for (const [plant, rule] of Object.entries({
  'ignored-generation': /rule 1/,
  'start-beside-rival': /rule 2/,
  'second-remote-server': /rule 3/,
}))
  test(`the simulator finds the planted bug ${plant} in volumes`, async () => {
    const { stdout } = await runCommand(process.execPath, [SIMULATOR, '--plant', plant, '--seeds', '1..200'], {
      timeoutMs: 540_000,
    })
    assert.match(stdout, rule)
  })

/**
 * The goals for volumes. Each part describes its method in its own file.
 *
 *     npm run bench -- volumes [--json] [--only=PART] [--files=N]
 */
import { parseArgs } from 'node:util'
import {
  measureIdleVolumes,
  measurePgbench,
  measurePowerCuts,
  measureReplicatedMove,
} from './kit/replicated-volumes.ts'
import { print, type Row } from './kit/rows.ts'
import { measureLocalMove } from './kit/volume-move.ts'

const { values } = parseArgs({
  options: { json: { type: 'boolean' }, only: { type: 'string' }, files: { type: 'string', default: '50000' } },
})

const PARTS: Readonly<Record<string, () => Promise<readonly Row[]>>> = {
  move: () => measureLocalMove(Number(values.files)),
  'replicated-move': measureReplicatedMove,
  'power-cut': measurePowerCuts,
  pgbench: measurePgbench,
  idle: measureIdleVolumes,
}

const rows: Row[] = []
for (const [name, measure] of Object.entries(PARTS)) if ((values.only ?? name) === name) rows.push(...(await measure()))
if (rows.length === 0) throw new Error(`--only is one of: ${Object.keys(PARTS).join(', ')}`)
print(rows)

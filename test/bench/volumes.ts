/**
 * The goals for volumes. Each part describes its method in its own file.
 *
 *     npm run bench -- volumes [--json] [--only=PART] [--files=N] [--rounds=N]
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
  options: {
    json: { type: 'boolean' },
    only: { type: 'string' },
    files: { type: 'string', default: '50000' },
    rounds: { type: 'string', default: '3' },
  },
})
const rounds = Number(values.rounds)

const PARTS: Readonly<Record<string, () => Promise<readonly Row[]>>> = {
  move: () => measureLocalMove(Number(values.files)),
  'replicated-move': () => measureReplicatedMove(rounds),
  'power-cut': () => measurePowerCuts(rounds),
  pgbench: () => measurePgbench(rounds),
  idle: measureIdleVolumes,
}

const rows: Row[] = []
for (const [name, measure] of Object.entries(PARTS)) if ((values.only ?? name) === name) rows.push(...(await measure()))
if (rows.length === 0) throw new Error(`--only is one of: ${Object.keys(PARTS).join(', ')}`)
print(rows)

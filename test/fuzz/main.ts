/**
 * `npm run fuzz -- [--seconds N] [--rounds N] [--port NAME] [--seed N]` starts a manager and a worker, and sends
 * hostile input to each of their ports in turn. Then it floods the ports, and prints the CPU time and memory for each
 * byte sent. `--rounds 0` sends only the floods, and `--no-floods` only the rounds.
 *
 * If a round finds a problem, it prints the problem and a command that repeats the round. The exit status is then 1.
 * With `--all`, the run continues with the next round.
 */
import { parseArgs } from 'node:util'
import { messageOf } from '../../src/shared/base/errors.ts'
import { settledTasks } from '../kit/service-tasks.ts'
import { floodsOf, isPortName, PORTS, type PortName } from './ports.ts'
import { replayLine, roundsOf, type FuzzSession } from './session.ts'
import { startTarget } from './target.ts'

const CASES_PER_ROUND = 150

const { values } = parseArgs({
  options: {
    seconds: { type: 'string' },
    rounds: { type: 'string' },
    port: { type: 'string' },
    seed: { type: 'string' },
    cases: { type: 'string' },
    all: { type: 'boolean', default: false },
    floods: { type: 'boolean', default: true },
  },
  allowNegative: true,
})
const number = (name: 'seconds' | 'rounds' | 'seed' | 'cases', otherwise: number): number => {
  const parsed = Number(values[name] ?? otherwise)
  if (!Number.isSafeInteger(parsed) || parsed < 0) throw new Error(`--${name} takes a whole number`)
  return parsed
}
if (values.port !== undefined && !isPortName(values.port))
  throw new Error(`there is no port ${values.port}; there are ${Object.keys(PORTS).join(', ')}`)
process.exitCode = await main(values.port)

async function main(only: PortName | undefined): Promise<number> {
  const seed = number('seed', Date.now() % 2 ** 31)
  const rounds = number('rounds', values.seconds === undefined ? 32 : Number.MAX_SAFE_INTEGER)
  await using target = await startTarget('fuzz')
  const { cluster, session } = target
  const until = values.seconds === undefined ? Infinity : performance.now() + number('seconds', 60) * 1_000
  const ports = only === undefined ? session.ports : [only]
  process.stdout.write(`seed ${seed}: ${ports.length} ports\n`)
  let count = 0
  let failed = 0
  // A single round uses the given seed directly, so that a failure can be repeated.
  for (const each of rounds === 1 && only !== undefined ? [{ port: only, seed }] : roundsOf(ports, seed)) {
    if (count >= rounds || performance.now() > until) break
    count += 1
    try {
      await session.round(each.port, each.seed, number('cases', CASES_PER_ROUND))
    } catch (error) {
      process.stdout.write(
        `${each.port}: ${messageOf(error)}\nrun again: ${replayLine(each.port, each.seed, number('cases', CASES_PER_ROUND))}\n`,
      )
      failed += 1
      if (!values.all) return 1
    }
  }
  if (values.floods) failed += await floodAll(session, ports)
  await settledTasks(cluster.host('m1'), 'web', 2)
  process.stdout.write(
    `${count} rounds, ${session.cases} cases, ${session.responses} of them with a response; ${failed} found something; the cluster serves\n`,
  )
  return failed === 0 ? 0 : 1
}

/** Returns the number of floods that have found a problem. */
async function floodAll(session: FuzzSession, ports: readonly PortName[]): Promise<number> {
  let failed = 0
  for (const port of ports) {
    for (const flood of floodsOf(port)) {
      try {
        process.stdout.write(`${port}: ${await session.flood(port, flood)}\n`)
      } catch (error) {
        process.stdout.write(`${port}: ${messageOf(error)}\nrun again: npm run fuzz -- --port ${port} --rounds 0\n`)
        failed += 1
        if (!values.all) return failed
      }
    }
  }
  return failed
}

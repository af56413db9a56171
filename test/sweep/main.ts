/**
 * `npm run sweep`: fails each distinct system call of an operation on a real cluster. See docs/design/testing.md.
 *
 *     npm run sweep -- [--operations A,B] [--minutes N] [--seed 1] [--match REGEX] [--shard 1/1]
 *                      [--together 1] [--journal DIRECTORY] [--recovery-seconds 120] [FAULT...]
 *
 * `--minutes` applies to each operation. A FAULT is a line of an earlier run. The status is 1 if a fault did harm.
 */
import assert from 'node:assert/strict'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { FaultQueue } from './fault-queue.ts'
import { Journal } from './journal.ts'
import { OPERATIONS } from './operations.ts'
import { draw, formatFault, parseFault, planFaults, shuffle, type Fault } from './plan.ts'
import { Session } from './session.ts'

const { values: options, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    operations: { type: 'string', default: Object.keys(OPERATIONS).join() },
    minutes: { type: 'string', default: 'Infinity' },
    seed: { type: 'string', default: '1' },
    match: { type: 'string', default: '' },
    together: { type: 'string', default: '1' },
    shard: { type: 'string', default: '1/1' },
    journal: { type: 'string', default: join(process.env['ESSAIM_TEST_LOGS'] ?? tmpdir(), `faults-${Date.now()}`) },
    'recovery-seconds': { type: 'string', default: '120' },
  },
})

function parseNumber(flag: keyof typeof options): number {
  assert(Number(options[flag]) >= 0, `--${flag} must be a number of at least 0`)
  return Number(options[flag])
}

const seed = parseNumber('seed')
const [shard = 0, shards = 0] = options.shard.split('/').map(Number)
assert(shard >= 1 && shard <= shards, '--shard must look like 2/4')
const named = positionals.map((text) => parseFault(text) ?? assert.fail(`"${text}" is not a fault`))
const journal = new Journal(options.journal)
const say = (line: string): void => void process.stdout.write(`${line}\n`)

const isSelected = (fault: Fault): boolean =>
  new RegExp(options.match).test(formatFault(fault)) && draw(0, fault.shape) % shards === shard - 1

async function createPlan(operation: string, session: Session): Promise<readonly Fault[]> {
  const runs = [await session.listCalls(), await session.listCalls()]
  const faults = session.scene.cluster.hosts.flatMap(({ name: host }) => {
    const calls = runs.map((run) =>
      (run.get(host) ?? []).filter((call) => OPERATIONS[operation]?.calls?.test(call) ?? true),
    )
    return planFaults({ operation, host }, calls, seed)
  })
  // With the same seed again, calls that have many repetitions would come first.
  return shuffle(faults, seed + 1)
}

/** Returns the selected faults of the operation, including those for which the time was too short. */
async function sweep(name: string): Promise<readonly Fault[]> {
  const operation = OPERATIONS[name] ?? assert.fail(`"${name}" is none of ${Object.keys(OPERATIONS).join(', ')}`)
  const endMs = performance.now() + parseNumber('minutes') * 60_000
  let running: Session | undefined
  const open = async (): Promise<Session> =>
    (running ??= await Session.start(operation, parseNumber('recovery-seconds') * 1_000))
  try {
    const plan = named.length > 0 ? named : await journal.loadPlan(name, async () => createPlan(name, await open()))
    const faults = plan.filter((fault) => fault.operation === name && isSelected(fault))
    const untried = faults.filter((each) => journal.outcomeOf(each) === undefined)
    const queue = new FaultQueue(untried, Math.max(1, parseNumber('together')))
    while (queue.peek().length > 0 && (performance.now() < endMs || queue.hasUnchecked)) {
      const session = await open()
      if (await survives(session, queue)) continue
      running = undefined
      await session[Symbol.asyncDispose]()
    }
    return faults
  } finally {
    await running?.[Symbol.asyncDispose]()
  }
}

/** Runs one cycle. */
async function survives(session: Session, queue: FaultQueue): Promise<boolean> {
  const faults = queue.peek()
  const result = await session.attempt(faults, queue.mayDefer)
  for (const [fault, outcome] of queue.settle(faults, result)) {
    journal.record(fault, outcome)
    const verdict = outcome.failedCalls > 0 ? 'ok    ' : 'missed'
    say(`${outcome.harm === undefined ? verdict : 'HARM  '} ${formatFault(fault)}`)
  }
  if (result.harm !== undefined)
    say(`       ${result.harm}\n       logs: ${journal.keepLogs(session.scene.cluster.hosts)}`)
  return result.harm === undefined
}

const isHarmful = (fault: Fault): boolean => journal.outcomeOf(fault)?.harm !== undefined

function summarize(faults: readonly Fault[]): string {
  const outcomes = faults.flatMap((fault) => journal.outcomeOf(fault) ?? [])
  const injected = outcomes.filter(({ failedCalls }) => failedCalls > 0).length
  const rest = `${outcomes.length - injected} missed, ${faults.length - outcomes.length} not tried`
  return `${injected} faults injected, ${faults.filter(isHarmful).length} did harm, ${rest}`
}

const operations = named.length > 0 ? named.map(({ operation }) => operation) : options.operations.split(',')
const all: Fault[] = []
for (const name of new Set(operations)) {
  const faults = await sweep(name)
  say(`${name}: ${summarize(faults)}`)
  all.push(...faults)
}
say(`total: ${summarize(all)}; the journal is ${options.journal}`)
for (const fault of all.filter(isHarmful))
  say(`run again: npm run sweep -- '${formatFault(fault).replaceAll("'", "'\\''")}'`)
// An operation that hangs may still be waiting.
process.exit(all.some(isHarmful) ? 1 : 0)

/** The program that performs one `LogJob` for `jobs.ts`. It ends after the job, or when essaimd ends. */
import { writeFileSync } from 'node:fs'
import { constants, getPriority, setPriority } from 'node:os'
import { systemClock } from '../../../shared/base/clock.ts'
import { messageOf } from '../../../shared/base/errors.ts'
import { drained } from '../../../shared/base/streams.ts'
import type { JobReport, LogJob } from './contract.ts'
import { searchFiles } from './file-search.ts'
import { readJsonLines } from './jobs.ts'
import { createMatcher } from './scan.ts'
import { tidy } from './tidy.ts'
import { withTimeout } from './timeout.ts'

const ALIVE_MS = 1_000
const clock = systemClock()

async function send(report: JobReport): Promise<void> {
  if (!process.stdout.write(`${JSON.stringify(report)}\n`)) await drained(process.stdout)
}

async function perform(job: LogJob, input: AsyncIterable<unknown>): Promise<void> {
  if (job.kind === 'match') {
    const matches = createMatcher(job.filter)
    for await (const texts of input as AsyncIterable<readonly string[]>)
      await send({ matches: withTimeout(() => texts.map(matches)) })
    return
  }
  // If essaimd has ended, this write fails and terminates the process.
  clock.every(ALIVE_MS, () => {
    if (!process.stdout.writableNeedDrain) void send({})
  })
  if (job.kind === 'search') await searchFiles(job, send)
  else await send({ postponed: await tidy(job.directory, job.limits, clock) })
}

const input = readJsonLines<unknown>(process.stdin)
const { value: job } = await input.next()
if (job !== undefined) {
  // Containers come first, for the CPU and for memory.
  setPriority(Math.max(getPriority(), constants.priority.PRIORITY_BELOW_NORMAL))
  writeFileSync('/proc/self/oom_score_adj', '1000')
  await perform(job as LogJob, input).catch((error: unknown) => send({ problem: messageOf(error) }))
  process.stdout.write(`${JSON.stringify({ done: true })}\n`, () => process.exit(0))
}

/** Measures engines in alternating rounds, and converts the results to rows. */
import { setTimeout as delay } from 'node:timers/promises'
import type { BenchEngine } from './engines.ts'
import { median, ratioOf, row, type Row } from './rows.ts'

export interface Measured {
  readonly seconds: number
  readonly cpuSeconds: number
  /** The client's part of the CPU time, if that includes the client. */
  readonly clientSeconds?: number
}

/** The measurements of each engine, one per round. `peer` is empty if essaimd runs alone. */
export interface Rounds {
  readonly ours: readonly Measured[]
  readonly peer: readonly Measured[]
}

const REST_MS = 100
/** The engines count as idle below this share of one CPU. */
const REST_SHARE = 0.05
const LONGEST_REST_MS = 5_000

/** Waits until all engines are idle. Otherwise the cleanup of one would slow down the next. */
async function untilAllIdle(engines: readonly BenchEngine[]): Promise<void> {
  const used = (): number => engines.reduce((sum, engine) => sum + engine.cpuSeconds(), 0)
  for (let waitedMs = 0; waitedMs < LONGEST_REST_MS; waitedMs += REST_MS) {
    const before = used()
    await delay(REST_MS)
    if ((used() - before) * 1_000 < REST_MS * REST_SHARE) return
  }
}

/** Measures a task by wall time and by the CPU time of the engine and what it starts. */
export async function timed(engine: BenchEngine, task: () => Promise<unknown>): Promise<Measured> {
  const cpu = engine.cpuSeconds()
  const started = performance.now()
  await task()
  return { seconds: (performance.now() - started) / 1000, cpuSeconds: engine.cpuSeconds() - cpu }
}

/** @param engines ours first, then the peer if there is one */
export async function alternate(
  engines: readonly BenchEngine[],
  rounds: number,
  measure: (engine: BenchEngine, round: number) => Promise<Measured>,
  prepare?: (engine: BenchEngine) => Promise<void>,
): Promise<Rounds> {
  const measured = engines.map((): Measured[] => [])
  for (let round = 0; round < rounds; round += 1) {
    for (const [index, engine] of engines.entries()) {
      await prepare?.(engine)
      await untilAllIdle(engines)
      measured[index]?.push(await measure(engine, round))
    }
  }
  const [ours = [], peer = []] = measured
  return { ours, peer }
}

const SUFFIXES = { seconds: '', cpuSeconds: ': CPU', clientSeconds: ': CPU of the client' }

export function rowsOf(name: string, { ours, peer }: Rounds): readonly Row[] {
  return (['seconds', 'cpuSeconds', 'clientSeconds'] as const).flatMap((key) => {
    const own = ours.flatMap((each) => each[key] ?? [])
    const other = peer.flatMap((each) => each[key] ?? [])
    if (own.length === 0) return []
    const label = name + SUFFIXES[key]
    return other.length === 0
      ? row(label, median(own), 's')
      : row(label, median(own), 's', median(other), ratioOf(other, own))
  })
}

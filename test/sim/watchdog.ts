/**
 * Ends a simulation that loops forever within one instant of simulated time. The watchdog has its own thread, because
 * nothing else runs on the hanging one.
 */
import fs from 'node:fs'
import { Worker, isMainThread, workerData } from 'node:worker_threads'

interface Watch {
  /** Incremented at the start of each run. */
  readonly runs: Int32Array
  readonly seed: Int32Array
  readonly limitMs: number
}

/** Returns a function that tells the watchdog that the run of a seed begins. */
export function startWatchdog(limitMs: number): (seed: number) => void {
  const watch: Watch = {
    runs: new Int32Array(new SharedArrayBuffer(4)),
    seed: new Int32Array(new SharedArrayBuffer(4)),
    limitMs,
  }
  new Worker(new URL(import.meta.url), { workerData: watch }).unref()
  return (seed) => {
    Atomics.store(watch.seed, 0, seed)
    Atomics.add(watch.runs, 0, 1)
  }
}

function guard({ runs, seed, limitMs }: Watch): never {
  for (let seen = 0; ; seen = Atomics.load(runs, 0)) {
    if (Atomics.wait(runs, 0, seen, limitMs) !== 'timed-out' || seen === 0) continue
    if (Atomics.load(runs, 0) !== seen) continue
    fs.writeSync(
      1,
      `seed ${Atomics.load(seed, 0)}: hangs, nothing has come of it for ${limitMs / 1000} s; run it again with --seed ${Atomics.load(seed, 0)}\n`,
    )
    process.kill(process.pid, 'SIGKILL')
  }
}

if (!isMainThread && workerData !== null) guard(workerData as Watch)

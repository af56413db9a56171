/** Reads the network's records in the run directory, which is in memory. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { sleep, type Clock } from '../shared/base/clock.ts'
import { messageOf } from '../shared/base/errors.ts'
import { readBytesIfPresent, readRecord, type ReadResult, type RecordParser } from '../shared/base/read-state.ts'

const RETRY_MS = 500
/** Giving a record up can cost a container its networks. Waiting keeps the whole daemon from starting. */
const READ_TIMEOUT_MS = 30_000

export class RunFiles {
  readonly #probeFile: string
  /** Why each file was given up, by path. */
  #lost: ReadonlyMap<string, string> = new Map()

  constructor(directory: string) {
    this.#probeFile = join(directory, 'read-probe')
  }

  /**
   * Waits until the files can be read. One that still fails at the timeout, while a new file beside it works, has lost
   * its content, as after an error of the memory or swap. It then counts as corrupt.
   *
   * @throws the system's error if the new file fails too
   */
  async untilReadable(paths: readonly string[], clock: Clock): Promise<void> {
    const untilMs = clock.monotonicMs() + READ_TIMEOUT_MS
    let failures = findUnreadable(paths)
    while (failures.size > 0 && clock.monotonicMs() < untilMs) {
      await sleep(clock, RETRY_MS)
      writeFileSync(this.#probeFile, 'probe')
      readFileSync(this.#probeFile)
      failures = findUnreadable(failures.keys())
    }
    this.#lost = failures
  }

  /** @throws the system's error */
  read<T>(path: string, parse: RecordParser<T>): ReadResult<T> {
    const reason = this.#lost.get(path)
    return reason === undefined ? readRecord(path, parse) : { state: 'corrupt', reason }
  }
}

function findUnreadable(paths: Iterable<string>): ReadonlyMap<string, string> {
  const failures = new Map<string, string>()
  for (const path of paths) {
    try {
      readBytesIfPresent(path)
    } catch (error) {
      failures.set(path, messageOf(error))
    }
  }
  return failures
}

/**
 * A real cluster needs weeks to fill its history, its events and its archive of logs. The soak test builds a product
 * with lower limits, so that the code that discards old records runs all the time.
 */
import assert from 'node:assert/strict'
import type { SourceEdit } from '../../kit/edited-source.ts'

interface Limit {
  /** Lowers the limit. */
  readonly lower: SourceEdit
  /** A place in the source that is reached only at the limit: after the text `after`, if `when` is true. */
  readonly reached: { readonly file: string; readonly after: string; readonly when: string }
}

const LIMITS: Readonly<Record<string, Limit>> = {
  history: {
    lower: { file: 'src/monitoring/history/store.ts', find: 'BYTES = 100_000_000', put: 'BYTES = 60_000' },
    reached: {
      file: 'src/monitoring/history/database.ts',
      after: 'while (sumBytes(groups) > this.#maxBytes) {',
      when: 'true',
    },
  },
  events: {
    lower: { file: 'src/monitoring/history/event-log.ts', find: 'BYTES = 2_000_000', put: 'BYTES = 10_000' },
    reached: {
      file: 'src/monitoring/history/event-log.ts',
      after: 'if (last !== undefined && last.bytes < this.#fileBytes) return last',
      when: 'this.#files.length >= FILES',
    },
  },
  'ended addresses': {
    lower: { file: 'src/overlay/plane-state.ts', find: 'DEAD_LIMIT = 4_096', put: 'DEAD_LIMIT = 32' },
    reached: {
      file: 'src/overlay/plane-state.ts',
      after: 'const excess = oldestFirst.length - DEAD_LIMIT',
      when: 'excess > 0',
    },
  },
  'archived logs': {
    lower: { file: 'src/daemon/config/configuration.ts', find: "size', '1g')", put: "size', '64k')" },
    reached: { file: 'src/monitoring/history/logs/retention.ts', after: 'deleted.push(file)', when: 'true' },
  },
  metrics: {
    lower: {
      file: 'src/monitoring/history/metrics/tiers.ts',
      find: /keepMs: (DAY|HOUR)_MS/g,
      put: 'keepMs: 10 * MINUTE_MS',
    },
    reached: {
      file: 'src/monitoring/history/metrics/database.ts',
      after: "?.['step'] : forgottenStep",
      when: 'measured.has(nodeId) && step !== undefined',
    },
  },
}

/** Raft deletes its log in whole files. With `RAFT_FLAGS`, these small ones are deleted every few minutes. */
const SMALL_RAFT_FILES: SourceEdit = {
  file: 'src/manager/raft/log/store.ts',
  find: 'DEFAULT_SEGMENT_BYTES = 16 << 20',
  put: 'DEFAULT_SEGMENT_BYTES = 1 << 20',
}

/** A child process deletes the archived logs. Its line about the limit must reach the log of essaimd. */
const LOGGED_JOBS: SourceEdit = {
  file: 'src/monitoring/history/logs/jobs.ts',
  find: "stdio: ['pipe', 'pipe', 'ignore']",
  put: "stdio: ['pipe', 'pipe', 'inherit']",
}

/** Flags of `docker swarm update`. */
export const RAFT_FLAGS = ['--snapshot-interval=500']

const toLogLine = (name: string): string => `soak test: at the limit of ${name}`

/** Lowers each limit, and makes essaimd log when it reaches one. */
export const LOWER_LIMITS: readonly SourceEdit[] = [
  SMALL_RAFT_FILES,
  LOGGED_JOBS,
  ...Object.entries(LIMITS).flatMap(([name, { lower, reached }]) => [
    lower,
    {
      file: reached.file,
      find: reached.after,
      put: `$&\nif (${reached.when}) process.stderr.write('${toLogLine(name)}\\n');`,
    },
  ]),
]

/** @param log of one essaimd @throws if it has never reached one of the limits */
export function assertLimitsReached(log: string): void {
  const unreached = Object.keys(LIMITS).filter((name) => !log.includes(toLogLine(name)))
  assert(unreached.length === 0, `the run was too short to reach the limits of: ${unreached.join(', ')}`)
}

/** Parses the `driver_opts` of a replicated volume. */
import { invalidArgument } from '../base/errors.ts'
import { durationNs, sizeBytes } from '../base/units.ts'
import { REPLICATED } from '../volumes/drivers.ts'

export interface ReplicationOptions {
  /** Number of nodes that have the data, including the owner. */
  readonly copies: number
  readonly everyMs: number
  /** False for `failover: manual`. */
  readonly automatic: boolean
  readonly waitMs: number
  readonly maxLagMs: number
  readonly sizeBytes: number
}

type Texts = Readonly<Record<string, string>>

const NAMES = ['copies', 'every', 'failover', 'wait', 'max-lag', 'size']
const MOST_COPIES = 5
const SECOND_MS = 1_000
const DAY_MS = 86_400_000
/** A shorter lease would not outlast the election of a leader. */
const SHORTEST_WAIT_MS = 5_000
/** A healthy replica is behind by one period and one transfer. */
const LAG_PERIODS = 3

/**
 * Returns the options with their defaults.
 *
 * @throws invalid-argument `bad-volume-option`
 */
export function parseOptions(texts: Texts): ReplicationOptions {
  const unknown = Object.keys(texts).find((name) => !NAMES.includes(name))
  if (unknown !== undefined)
    throw invalidArgument(
      'bad-volume-option',
      `the driver ${REPLICATED} has no option "${unknown}": its options are ${NAMES.join(', ')}`,
    )
  const { copies = '2', failover = 'auto', size = '0' } = texts
  if (!/^\d$/.test(copies) || Number(copies) < 1 || Number(copies) > MOST_COPIES)
    throw badOption('copies', copies, `a number from 1 to ${MOST_COPIES}, which includes the original`)
  if (failover !== 'auto' && failover !== 'manual') throw badOption('failover', failover, 'auto or manual')
  const bytes = sizeBytes(size)
  if (bytes === undefined || !Number.isSafeInteger(bytes)) throw badOption('size', size, 'a size such as 10G')
  const everyMs = parseDuration(texts, 'every', SECOND_MS, DAY_MS) ?? 5_000
  const leastLagMs = LAG_PERIODS * everyMs
  return {
    copies: Number(copies),
    everyMs,
    automatic: failover === 'auto',
    waitMs: parseDuration(texts, 'wait', SHORTEST_WAIT_MS, DAY_MS) ?? 30_000,
    maxLagMs: parseDuration(texts, 'max-lag', leastLagMs, 7 * DAY_MS) ?? Math.max(300_000, leastLagMs),
    sizeBytes: bytes,
  }
}

/** Returns the options of a group of volumes. For each option, the more careful value wins. */
export function mergeOptions(first: ReplicationOptions, second: ReplicationOptions): ReplicationOptions {
  return {
    copies: Math.max(first.copies, second.copies),
    everyMs: Math.min(first.everyMs, second.everyMs),
    automatic: first.automatic && second.automatic,
    waitMs: Math.max(first.waitMs, second.waitMs),
    maxLagMs: Math.min(first.maxLagMs, second.maxLagMs),
    sizeBytes: first.sizeBytes + second.sizeBytes,
  }
}

function parseDuration(texts: Texts, name: string, leastMs: number, mostMs: number): number | undefined {
  const text = texts[name]
  if (text === undefined) return undefined
  const ms = Math.round((durationNs(text) ?? Number.NaN) / 1e6)
  if (ms >= leastMs && ms <= mostMs) return ms
  throw badOption(name, text, `a duration from ${leastMs / SECOND_MS}s to ${mostMs / 3_600_000}h`)
}

function badOption(name: string, text: string, allowed: string): Error {
  return invalidArgument('bad-volume-option', `invalid volume option ${name}=${text}: it must be ${allowed}`)
}

/** Turns the system calls of an operation into the faults of a sweep. Pure. */
import { hash } from 'node:crypto'
import type { FaultRule } from '../kit/faults/index.ts'

export const MODES = ['once', 'lasting'] as const
/** Longer than the first retries of the daemon's loops. */
export const LASTING_MS = 3_000
/** Calls without a path, such as `setns`, all look the same. Up to this many of them count as distinct. */
const MAX_ANONYMOUS_CALLS = 8

export interface Fault {
  readonly operation: string
  readonly host: string
  readonly mode: (typeof MODES)[number]
  /** See `toShape`. */
  readonly shape: string
  /** The number of calls with this shape that succeed first. */
  readonly skip: number
}

const GENERALIZATIONS: readonly (readonly [RegExp, string])[] = [
  [/^(\S+ execve \S+) .+( \S+ \S+)$/, '$1 *$2'],
  [/\S*\/sweep-\w{6}\/\w+\//g, '*/'],
  // What Node.js loads, and the directories of PATH.
  [/^(\S+ (?!execve)\S+) \S*\/(dist|node_modules|lib|ssl|zoneinfo)\/.*/, '$1 */$2/*'],
  [/^(\S+ access) \S*\/(s?bin|shims)\//, '$1 */'],
  // Ids, the suffixes of mkdtemp, and numbers.
  [/\b([0-9a-f]{6,}|[0-9a-zA-Z]{25,})\b/g, '#'],
  [/(?<=[-.])(?=[a-z]*[A-Z\d])[a-zA-Z\d]{6}\b/g, '#'],
  [/(?<!socket )\b\d+\b/g, '#'],
]

/** Removes what differs between two runs of an operation. `#` stands for a word, and `*` for any text. */
export function toShape(call: string): string {
  return GENERALIZATIONS.reduce((text, [pattern, replacement]) => text.replace(pattern, replacement), call)
}

/** In the lasting mode, the same system call then fails for every file, as it does on a failing disk. */
export function toRule({ shape, skip, mode }: Pick<Fault, 'shape' | 'skip' | 'mode'>): FaultRule {
  const escaped = shape.replaceAll(/[$()+.?[\\\]^{|}]/g, '\\$&')
  const match = new RegExp(`^${escaped.replaceAll('*', '.*').replaceAll('#', '(?:\\w+|#)')}$`)
  if (mode === 'once') return { match, skip }
  return { match, skip, forMs: LASTING_MS, spreadsTo: new RegExp(`^${shape.split(' ', 2).join(' ')}\\b`) }
}

export const formatFault = ({ operation, host, mode, shape, skip }: Fault): string =>
  `${operation} ${mode} ${host} ${shape} @${skip}`

/** Reverses `formatFault`. Returns undefined for any other text. */
export function parseFault(text: string): Fault | undefined {
  const [, operation = '', name, host = '', shape = '', skip] = /^(\S+) (\S+) (\S+) (.+) @(\d+)$/.exec(text) ?? []
  const mode = MODES.find((each) => each === name)
  return mode && { operation, mode, host, shape, skip: Number(skip) }
}

/** Returns a number that depends only on its arguments, so that separate runs agree on order and shards. */
export const draw = (seed: number, text: string): number => hash('sha256', `${seed} ${text}`, 'buffer').readUInt32BE()

/**
 * Returns a fault for each distinct call and mode. The seed chooses among the repetitions of a call.
 *
 * @param runs the calls of several runs. A call that is missing from one of them belongs to a background loop
 */
export function planFaults(
  target: Pick<Fault, 'operation' | 'host'>,
  runs: readonly (readonly string[])[],
  seed: number,
): readonly Fault[] {
  const byShape = runs.map((calls) => Map.groupBy(calls, toShape))
  return [...(byShape[0]?.keys() ?? [])].flatMap((shape) => {
    const count = Math.min(...byShape.map((run) => run.get(shape)?.length ?? 0))
    return MODES.flatMap((mode) => {
      const faults = Array.from({ length: count }, (_, skip) => ({ ...target, mode, shape, skip }))
      return shuffle(faults, seed).slice(0, shape.includes('/') ? 1 : MAX_ANONYMOUS_CALLS)
    })
  })
}

export function shuffle(faults: readonly Fault[], seed: number): readonly Fault[] {
  return faults.toSorted((a, b) => draw(seed, formatFault(a)) - draw(seed, formatFault(b)))
}

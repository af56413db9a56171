/** Turns the system calls of an operation into the faults of a sweep. Pure. */
import { hash } from 'node:crypto'
import type { FaultRule } from '../kit/faults/index.ts'

export const MODES = ['once', 'lasting'] as const
/** Outlasts the first three retries of a `RetryList`, and the first one of a `ReconcileLoop`. */
export const LASTING_MS = 2_000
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
  [/\b([0-9a-f]{6,}|[0-9a-zA-Z]{25,}|ov\d+)\b/g, '#'],
  [/(?<=[-.])(?=[a-z]*[A-Z\d])[a-zA-Z\d]{6}\b/g, '#'],
  [/(?<!socket )\b\d+\b/g, '#'],
]

/** Removes what differs between two runs of an operation. `#` stands for a word, and `*` for any text. */
export function toShape(call: string): string {
  return GENERALIZATIONS.reduce((text, [pattern, replacement]) => text.replace(pattern, replacement), call)
}

/** Subjects that one loop or library handles alike. */
const SAME_SUBJECTS: readonly (readonly [RegExp, string])[] = [
  [/^\*\/(dist|node_modules)\/|\/package\.json$/, 'a module'],
  [/^\*\/(lib|ssl|zoneinfo)\/|^\/etc\/(ld\.so|localtime|alpine-release)|^\/usr\/share|^\/(etc|usr)$/, 'the C library'],
  [/^\/sys\/devices\/system\/cpu|^\/proc\/(version_signature|(self|#)\/(maps|exe))|\/memory\/\//, 'V8 and libuv'],
  [/^\/etc\/(netsvc|svc|nsswitch)\.conf/, 'c-ares'],
  [/^\/run\/essaimd\/runtime\/\w+\/#\/(config|seccomp|status)/, 'the state of crun'],
  [/^\*\/data\/worker\/(?!#\.log)/, 'the files of LevelDB'],
  [/^(?!\*\/data).*\/(?:s?bin|shims)\/(\w+)$/, 'the program $1'],
  [/^\/sys\/fs\/cgroup\/\w+(\/sweep\/\w+\/#)?$/, 'each hierarchy $1'],
  [/^\*\/data\/volumes\/[\w-]+(\/.*)/, 'each volume $1'],
  [/^\/proc\/sys\/net\/ipv.\/(conf|neigh)\/.*\//, 'each sysctl of $1'],
]

/** The calls with which one function of Node.js continues on the same path, such as `readFile` after its `open`. */
const CONTINUATIONS: Readonly<Record<string, readonly string[]>> = {
  open: ['stat', 'read', 'readdir'],
  mkdir: ['stat'],
  stat: ['unlink'],
}

function toSubjectName(subject: string): string {
  for (const [pattern, name] of SAME_SUBJECTS) {
    const match = pattern.exec(subject)
    if (match) return name.replace('$1', match[1] ?? '')
  }
  return subject
}

/** Groups the calls whose failures reach the same handler with the same files. */
function groupByStep(calls: readonly string[]): ReadonlyMap<string, readonly Pick<Fault, 'shape' | 'skip'>[]> {
  const counts = new Map<string, number>()
  const numbered = calls.map(toShape).map((shape) => {
    const skip = counts.get(shape) ?? 0
    counts.set(shape, skip + 1)
    return { shape, skip }
  })
  const firstCalls = new Map<string, string>()
  return Map.groupBy(numbered, ({ shape }) => {
    const [program, call = '', ...words] = shape.split(' ')
    // The path of an open file has no symbolic links.
    const subject = words.join(' ').replace(/^\/proc\/(self|thread-self|#\/task\/#)\//, '/proc/#/')
    const key = `${program} ${subject}`
    if (CONTINUATIONS[firstCalls.get(key) ?? '']?.includes(call) !== true) firstCalls.set(key, call)
    return `${program} ${firstCalls.get(key)} ${toSubjectName(subject)}`
  })
}

/** In the lasting mode, the same system call then fails for every file, as it does on a failing disk. */
export function toRule({ shape, skip, mode }: Pick<Fault, 'shape' | 'skip' | 'mode'>): FaultRule {
  const escaped = shape.replaceAll(/[$()+.?[\\\]^{|}]/g, '\\$&')
  const match = new RegExp(`^${escaped.replaceAll('*', '.*').replaceAll('#', '(?:\\w+|#)')}$`)
  const [program, call = ''] = shape.split(' ')
  if (mode === 'once') return { call, match, skip }
  return { call, match, skip, forMs: LASTING_MS, spreadsTo: new RegExp(`^${program} `) }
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
 * Returns a fault for each distinct step and mode. The seed chooses among the calls of a step.
 *
 * @param runs the calls of several runs. A call that is missing from one of them belongs to a background loop
 */
export function planFaults(
  target: Pick<Fault, 'operation' | 'host'>,
  runs: readonly (readonly string[])[],
  seed: number,
): readonly Fault[] {
  const byShape = runs.map((calls) => Map.groupBy(calls, toShape))
  return [...groupByStep(runs[0] ?? []).values()].flatMap((calls) => {
    const regular = calls.filter(({ shape, skip }) => byShape.every((run) => skip < (run.get(shape)?.length ?? 0)))
    const isAnonymous = calls.every(({ shape }) => /^\S+ \S+( \d+)?$/.test(shape))
    return MODES.flatMap((mode) => {
      const faults = regular.map((call) => ({ ...target, mode, ...call }))
      return shuffle(faults, seed).slice(0, isAnonymous ? MAX_ANONYMOUS_CALLS : 1)
    })
  })
}

export function shuffle(faults: readonly Fault[], seed: number): readonly Fault[] {
  return faults.toSorted((a, b) => draw(seed, formatFault(a)) - draw(seed, formatFault(b)))
}

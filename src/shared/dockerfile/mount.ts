/** Parses and validates `RUN --mount=type=…`. */
import { sizeBytes } from '../base/units.ts'
import { splitCleanPath } from '../base/clean-path.ts'
import { invalidArgument } from '../base/errors.ts'
import { csvFields } from '../syntax/csv.ts'

export interface RunMount {
  readonly type: 'bind' | 'cache' | 'tmpfs' | 'secret' | 'ssh'
  /** '' for a secret that is only a variable. */
  readonly target: string
  /** Name of the variable that gets a secret. '' for none. */
  readonly variable: string
  /** Stage or image; '' for the build context, or for a cache that starts empty. */
  readonly from: string
  readonly source: string
  readonly readOnly: boolean
  /** Name of a cache, secret or SSH agent. */
  readonly id: string
  readonly sharing: 'shared' | 'private' | 'locked'
  readonly mode: number
  readonly uid: number
  readonly gid: number
  /** Maximum size of a tmpfs in bytes; 0 for no limit. */
  readonly size: number
  /** Whether the step fails when the secret or agent is missing. */
  readonly required: boolean
}

const KEYS: Readonly<Record<RunMount['type'], readonly string[]>> = {
  bind: ['target', 'from', 'source', 'readonly'],
  cache: ['target', 'from', 'source', 'id', 'sharing', 'mode', 'uid', 'gid', 'readonly'],
  tmpfs: ['target', 'size'],
  secret: ['target', 'id', 'env', 'required', 'mode', 'uid', 'gid'],
  ssh: ['target', 'id', 'required', 'mode', 'uid', 'gid'],
}
/** BuildKit accepts these for every type, also where they mean nothing. */
const TOLERATED = ['type', 'id', 'source', 'readonly', 'readwrite']
const MODES: Partial<Record<RunMount['type'], string>> = { secret: '0400', ssh: '0600' }
const OTHER_NAMES = new Map([
  ['dst', 'target'],
  ['destination', 'target'],
  ['src', 'source'],
  ['ro', 'readonly'],
  ['rw', 'readwrite'],
])

type Fields = ReadonlyMap<string, string>

const isKnown = (type: string): type is RunMount['type'] => Object.hasOwn(KEYS, type)
const bad = (message: string): Error => invalidArgument('bad-instruction', message)

/** Returns the fields of a `--mount` flag by their main names. */
export function readMountFields(text: string): Fields {
  return new Map(csvFields(text).map(([name, value = 'true']) => [OTHER_NAMES.get(name) ?? name, value]))
}

/**
 * Parses the value of a `--mount` flag.
 *
 * @param text value with its variables expanded
 * @param index position among the instruction's mounts of type ssh
 * @throws invalid-argument `bad-instruction`
 */
export function readMount(text: string, index = 0): RunMount {
  // An argument without a value leaves a field empty, which means its default.
  const given = new Map([...readMountFields(text)].filter(([, value]) => value !== ''))
  const type = checkedType(given, text)
  const id = given.get('id') ?? (type === 'secret' ? given.get('source') : undefined)
  const isOnlyVariable = given.has('env') && id !== undefined
  const target = given.get('target') ?? (isOnlyVariable ? '' : defaultTarget(type, id, index))
  if (target === undefined) throw bad(`--mount=${text} needs an id`)
  const sharing = given.get('sharing')?.toLowerCase() ?? 'shared'
  if (sharing !== 'shared' && sharing !== 'private' && sharing !== 'locked')
    throw bad(`unsupported sharing value "${sharing}" (allowed: shared, private, locked)`)
  return {
    type,
    target,
    variable: given.get('env') ?? '',
    from: given.get('from') ?? '',
    source: given.get('source') ?? '/',
    readOnly: given.has('readwrite') ? !isTrue(given, 'readwrite') : isTrue(given, 'readonly', type === 'bind'),
    id: id ?? defaultId(type, target),
    sharing,
    mode: Number.parseInt(numeric(given, 'mode', MODES[type] ?? '0755'), 8),
    uid: Number(numeric(given, 'uid', '0')),
    gid: Number(numeric(given, 'gid', '0')),
    size: parseSize(given.get('size') ?? '0'),
    required: isTrue(given, 'required'),
  }
}

function checkedType(given: Fields, text: string): RunMount['type'] {
  const type = given.get('type')?.toLowerCase() ?? 'bind'
  if (!isKnown(type)) throw bad(`invalid mount type "${type}" (allowed: ${Object.keys(KEYS).join(', ')})`)
  if (type === 'cache' && !given.has('from') && splitCleanPath(given.get('source') ?? '').length > 0)
    throw bad(`--mount=${text} has a source, and so needs from`)
  for (const name of given.keys()) {
    if (!TOLERATED.includes(name) && !KEYS[type].includes(name))
      throw bad(`unexpected key '${name}' in '${text}' (a ${type} mount takes ${KEYS[type].join(', ')})`)
  }
  return type
}

const lastName = (path: string): string => splitCleanPath(path).at(-1) ?? ''

function defaultTarget(type: RunMount['type'], id: string | undefined, index: number): string | undefined {
  if (type === 'ssh') return `/run/buildkit/ssh_agent.${index}`
  // As in BuildKit, the working directory.
  if (type !== 'secret') return '.'
  return id === undefined ? undefined : `/run/secrets/${lastName(id)}`
}

function defaultId(type: RunMount['type'], target: string): string {
  if (type === 'ssh') return 'default'
  if (type === 'secret') return lastName(target)
  return (target.startsWith('/') ? '/' : '') + splitCleanPath(target).join('/')
}

const isTrue = (given: Fields, name: string, fallback = false): boolean =>
  /^(?:1|t|true)$/i.test(given.get(name) ?? String(fallback))

function numeric(given: Fields, name: string, fallback: string): string {
  const text = given.get(name) ?? fallback
  if (!/^\d+$/.test(text)) throw bad(`invalid value ${text} for ${name} of a mount: a number is expected`)
  return text
}

function parseSize(text: string): number {
  const bytes = sizeBytes(text)
  if (bytes === undefined) throw bad(`invalid value ${text} for size of a mount (example: 64m)`)
  return bytes
}

/** Parses and validates `RUN --mount=type=…`. */
import { sizeBytes } from '../../shared/base/units.ts'
import { invalidArgument, notImplemented } from '../../shared/base/errors.ts'

export interface RunMount {
  readonly type: 'bind' | 'cache' | 'tmpfs' | 'secret' | 'ssh'
  readonly target: string
  /** Stage or image; '' for the build context. */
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
  cache: ['target', 'id', 'sharing', 'mode', 'uid', 'gid', 'readonly'],
  tmpfs: ['target', 'size'],
  secret: ['target', 'id', 'required', 'mode', 'uid', 'gid'],
  ssh: ['target', 'id', 'required', 'mode', 'uid', 'gid'],
}
const MODES: Partial<Record<RunMount['type'], string>> = { secret: '0400', ssh: '0600' }
const OTHER_NAMES: Readonly<Record<string, string>> = {
  dst: 'target',
  destination: 'target',
  src: 'source',
  ro: 'readonly',
  rw: 'readwrite',
}

const isKnown = (type: string): type is RunMount['type'] => Object.hasOwn(KEYS, type)
const bad = (message: string): Error => invalidArgument('bad-instruction', message)

/**
 * Parses the value of a `--mount` flag.
 *
 * @param text value with its variables expanded
 * @param index position among the instruction's mounts of type ssh
 * @throws invalid-argument `bad-instruction`; not-implemented `no-secret-env`
 */
export function readMount(text: string, index = 0): RunMount {
  const given = new Map(
    text.split(',').map((part) => {
      const [name = '', value = 'true'] = part.split(/=(.*)/s, 2)
      return [OTHER_NAMES[name.trim().toLowerCase()] ?? name.trim().toLowerCase(), value] as const
    }),
  )
  const type = given.get('type') ?? 'bind'
  if (!isKnown(type)) throw bad(`invalid mount type "${type}" (allowed: ${Object.keys(KEYS).join(', ')})`)
  if (type === 'secret' && given.has('env'))
    throw notImplemented(
      'no-secret-env',
      'env of a secret is not supported, because it would be stored on disk; read the mounted file instead',
    )
  for (const name of given.keys()) {
    if (name !== 'type' && name !== 'readwrite' && !KEYS[type].includes(name))
      throw bad(`unexpected key '${name}' in '${text}' (a ${type} mount takes ${KEYS[type].join(', ')})`)
  }
  const target = given.get('target') ?? defaultTarget(type, given.get('id'), index)
  if (target === '') throw bad(`--mount=${text} needs a target`)
  const sharing = given.get('sharing') ?? 'shared'
  if (sharing !== 'shared' && sharing !== 'private' && sharing !== 'locked')
    throw bad(`unsupported sharing value "${sharing}" (allowed: shared, private, locked)`)
  return {
    type,
    target,
    from: given.get('from') ?? '',
    source: given.get('source') ?? '/',
    readOnly: given.has('readwrite')
      ? given.get('readwrite') === 'false'
      : (given.get('readonly') ?? String(type === 'bind')) === 'true',
    id: given.get('id') ?? defaultId(type, target),
    sharing,
    mode: Number.parseInt(numeric(given, 'mode', MODES[type] ?? '0755'), 8),
    uid: Number(numeric(given, 'uid', '0')),
    gid: Number(numeric(given, 'gid', '0')),
    size: parseSize(given.get('size') ?? '0'),
    required: given.get('required') === 'true',
  }
}

function defaultTarget(type: RunMount['type'], id: string | undefined, index: number): string {
  if (type === 'ssh') return `/run/buildkit/ssh_agent.${index}`
  return type === 'secret' && id !== undefined ? `/run/secrets/${id}` : ''
}

function defaultId(type: RunMount['type'], target: string): string {
  if (type === 'ssh') return 'default'
  return type === 'secret' ? target.replace(/^.*\//, '') : target
}

function numeric(given: ReadonlyMap<string, string>, name: string, fallback: string): string {
  const text = given.get(name) ?? fallback
  if (!/^\d+$/.test(text)) throw bad(`invalid value ${text} for ${name} of a mount: a number is expected`)
  return text
}

function parseSize(text: string): number {
  const bytes = sizeBytes(text)
  if (bytes === undefined) throw bad(`invalid value ${text} for size of a mount (example: 64m)`)
  return bytes
}

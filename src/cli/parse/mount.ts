/** Parses `--mount`. Follows docker/cli, opts/mount.go. */
import { csvBool, csvFields, flagError } from '../../shared/syntax/csv.ts'
import { parseSize } from '../values.ts'

export interface MountSpec {
  readonly Type: string
  readonly Source?: string
  readonly Target: string
  readonly ReadOnly?: boolean
  readonly Consistency?: string
  readonly BindOptions?: Record<string, unknown>
  readonly VolumeOptions?: Record<string, unknown>
  readonly TmpfsOptions?: Record<string, unknown>
  readonly ImageOptions?: Record<string, unknown>
}

interface Draft {
  type: string
  source?: string
  target?: string
  readOnly?: boolean
  consistency?: string
  bind: Record<string, unknown>
  volume: Record<string, unknown>
  tmpfs: Record<string, unknown>
  image: Record<string, unknown>
}

type Setter = (draft: Draft, value: string, text: string) => void

const pairInto = (options: Record<string, unknown>, name: string, value: string): void => {
  const [key = '', each = ''] = value.split(/=(.*)/s)
  options[name] = { ...(options[name] as Record<string, string> | undefined), [key]: each }
}

const SETTERS: Readonly<Record<string, Setter>> = {
  type: (draft, value) => (draft.type = value.toLowerCase()),
  source: (draft, value) => (draft.source = value),
  target: (draft, value) => (draft.target = value),
  consistency: (draft, value) => (draft.consistency = value.toLowerCase()),
  'bind-propagation': (draft, value) => (draft.bind['Propagation'] = value.toLowerCase()),
  'volume-driver': (draft, value) =>
    (draft.volume['DriverConfig'] = { ...(draft.volume['DriverConfig'] as object | undefined), Name: value }),
  'volume-label': (draft, value) => pairInto(draft.volume, 'Labels', value),
  'volume-opt': (draft, value) => {
    const driver = { ...(draft.volume['DriverConfig'] as Record<string, unknown> | undefined) }
    pairInto(driver, 'Options', value)
    draft.volume['DriverConfig'] = driver
  },
  'volume-subpath': (draft, value) => (draft.volume['Subpath'] = value),
  'image-subpath': (draft, value) => (draft.image['Subpath'] = value),
  'tmpfs-size': (draft, value) => (draft.tmpfs['SizeBytes'] = parseSize('mount', value)),
  'tmpfs-mode': (draft, value, text) => {
    if (!/^[0-7]{1,5}$/.test(value)) throw flagError('mount', text, `invalid value for tmpfs-mode: ${value}`)
    draft.tmpfs['Mode'] = parseInt(value, 8)
  },
}

const FLAGS: Readonly<Record<string, (draft: Draft, on: boolean) => void>> = {
  readonly: (draft, on) => (draft.readOnly = on),
  'volume-nocopy': (draft, on) => (draft.volume['NoCopy'] = on),
  'bind-nonrecursive': (draft, on) => (draft.bind['NonRecursive'] = on),
  'bind-create-src': (draft, on) => (draft.bind['CreateMountpoint'] = on),
}

const ALIASES: Readonly<Record<string, string>> = {
  src: 'source',
  destination: 'target',
  dst: 'target',
  ro: 'readonly',
}

/**
 * Parses a mount.
 *
 * @param option name of the flag, for errors
 * @throws invalid-argument `flag-value`
 */
export function parseMount(text: string, option = 'mount'): MountSpec {
  const draft: Draft = { type: 'volume', bind: {}, volume: {}, tmpfs: {}, image: {} }
  for (const [name, value] of csvFields(text)) {
    const key = ALIASES[name] ?? name
    const flag = FLAGS[key]
    const setter = SETTERS[key]
    if (flag !== undefined) flag(draft, csvBool('mount', text, name, value))
    else if (key === 'bind-recursive') setRecursive(draft, value ?? '', text)
    else if (value === undefined) throw flagError(option, text, `invalid field '${name}' must be a key=value pair`)
    else if (setter === undefined) throw flagError(option, text, `unexpected key '${name}' in '${name}=${value}'`)
    else if (value === '') throw flagError(option, text, `invalid field '${name}' must be a key=value pair`)
    else setter(draft, value, text)
  }
  return toMount(draft, text, option)
}

function setRecursive(draft: Draft, value: string, text: string): void {
  if (value === 'enabled') return
  if (value === 'disabled') draft.bind['NonRecursive'] = true
  else if (value === 'writable') draft.bind['ReadOnlyNonRecursive'] = true
  else if (value === 'readonly') draft.bind['ReadOnlyForceRecursive'] = true
  else
    throw flagError(
      'mount',
      text,
      `invalid value for bind-recursive: ${value} (must be "enabled", "disabled", "writable", or "readonly")`,
    )
}

function toMount(draft: Draft, text: string, option: string): MountSpec {
  if (draft.target === undefined) throw flagError(option, text, 'target is required')
  const given = (['bind', 'volume', 'tmpfs', 'image'] as const).find(
    (kind) => Object.keys(draft[kind]).length > 0 && kind !== draft.type,
  )
  if (given !== undefined)
    throw flagError('mount', text, `cannot mix '${given}-*' options with mount type '${draft.type}'`)
  const filled = (options: Record<string, unknown>): boolean => Object.keys(options).length > 0
  return {
    Type: draft.type,
    ...(draft.source !== undefined && { Source: draft.source }),
    Target: draft.target,
    ...(draft.readOnly !== undefined && { ReadOnly: draft.readOnly }),
    ...(draft.consistency !== undefined && { Consistency: draft.consistency }),
    ...(filled(draft.bind) && { BindOptions: draft.bind }),
    ...(filled(draft.volume) && { VolumeOptions: draft.volume }),
    ...(filled(draft.tmpfs) && { TmpfsOptions: draft.tmpfs }),
    ...(filled(draft.image) && { ImageOptions: draft.image }),
  }
}

/**
 * Defines the log drivers and validates their options, with Docker's error messages. Pure.
 *
 * All drivers use the same log file, which conmon writes. They differ in how much of it is kept, in what `logs
 * --details` shows, and in where the lines are forwarded.
 */
import { invalidArgument } from '../../shared/base/errors.ts'
import { LOG_ROTATION } from '../../shared/base/cluster-defaults.ts'
import { fillTag } from './attributes.ts'
import { parseBytes, parseFiles, parseFlag, parsePattern, refuse, type Options } from './options.ts'
import { FLUENTD_OPTIONS, fluentdPlan, type FluentdPlan } from './targets/fluentd-options.ts'
import { GELF_OPTIONS, gelfPlan, type GelfPlan } from './targets/gelf-options.ts'
import { SYSLOG_OPTIONS, syslogPlan, type SyslogPlan } from './targets/syslog-options.ts'

export interface LogPlan {
  /** False for the driver `none`: no log is written or can be read. */
  readonly kept: boolean
  /** False if `docker logs` is refused: with the driver `none`, or with the option `cache-disabled`. */
  readonly readable: boolean
  /** Maximum size of one file in bytes; undefined when the log never rotates. */
  readonly maxBytes: number | undefined
  /** Maximum number of files, including the current one. */
  readonly maxFiles: number
  /** Whether rotated files are compressed. */
  readonly compress: boolean
  /** Where lines are forwarded. */
  readonly target?: LogTargetPlan
}

export type LogTargetPlan =
  | { readonly kind: 'journald' }
  | ({ readonly kind: 'syslog' } & SyslogPlan)
  | ({ readonly kind: 'gelf' } & GelfPlan)
  | ({ readonly kind: 'fluentd' } & FluentdPlan)

interface Driver {
  readonly options: readonly string[]
  readonly unknown: (option: string) => string
  /** Prefix of the options that limit the log's size. */
  readonly prefix: '' | 'cache-'
  readonly defaults: Options
  /** Default `max-file` when the user sets `max-size`; if absent, the value in `defaults` applies. */
  readonly filesOfGivenSize?: string
  readonly target?: (options: Options) => LogTargetPlan
}

const ROTATION = ['max-size', 'max-file', 'compress']
const ATTRIBUTE_OPTIONS = ['labels', 'labels-regex', 'env', 'env-regex']
/** Options that every driver accepts. The cache options only have an effect on drivers that forward lines. */
const COMMON_OPTIONS = ['mode', 'max-buffer-size', 'cache-disabled', ...ROTATION.map((option) => `cache-${option}`)]
/** The defaults of dockerd's `local` driver. */
const KEPT_BY_DEFAULT = { ...LOG_ROTATION, compress: 'true' }

const DRIVERS: Readonly<Record<string, Driver>> = {
  'json-file': {
    options: [...ROTATION, ...ATTRIBUTE_OPTIONS, 'tag'],
    unknown: (option) => `unknown log opt '${option}' for json-file log driver`,
    prefix: '',
    // dockerd has no limit here, and a container with much output fills the disk. Rotated files stay uncompressed for
    // tools that read them directly.
    defaults: { ...KEPT_BY_DEFAULT, compress: 'false' },
    filesOfGivenSize: '1',
  },
  local: {
    options: ROTATION,
    unknown: (option) => `unknown log opt '${option}' for log driver local`,
    prefix: '',
    defaults: KEPT_BY_DEFAULT,
  },
  journald: forwarding('journald', [], () => ({ kind: 'journald' })),
  syslog: forwarding('syslog', SYSLOG_OPTIONS, (options) => ({ kind: 'syslog', ...syslogPlan(options) })),
  gelf: forwarding('gelf', GELF_OPTIONS, (options) => ({ kind: 'gelf', ...gelfPlan(options) })),
  fluentd: forwarding('fluentd', FLUENTD_OPTIONS, (options) => ({ kind: 'fluentd', ...fluentdPlan(options) })),
}

function forwarding(name: string, own: readonly string[], target: (options: Options) => LogTargetPlan): Driver {
  return {
    options: [...ATTRIBUTE_OPTIONS, 'tag', ...own],
    unknown: (option) => `unknown log opt '${option}' for ${name} log driver`,
    prefix: 'cache-',
    defaults: KEPT_BY_DEFAULT,
    target,
  }
}

/** Names of the drivers, for `docker info`. */
export const LOG_DRIVERS: readonly string[] = [...Object.keys(DRIVERS), 'none'].sort()

const NOTHING_KEPT: LogPlan = { kept: false, readable: false, maxBytes: undefined, maxFiles: 1, compress: false }

/**
 * Validates a driver's options and returns the resulting plan.
 *
 * @throws invalid-argument `unknown-log-driver`, `bad-log-option`
 */
export function planLog(name: string, options: Options): LogPlan {
  // Docker's `none` accepts any option, because options have no effect on it.
  if (name === 'none') return NOTHING_KEPT
  const driver = Object.hasOwn(DRIVERS, name) ? DRIVERS[name] : undefined
  if (!driver) throw invalidArgument('unknown-log-driver', `logger: no log driver named '${name}' is registered`)
  checkMode(options)
  for (const option of Object.keys(options))
    if (!COMMON_OPTIONS.includes(option) && !driver.options.includes(option)) refuse(driver.unknown(option))
  parsePattern('labels-regex', options)
  parsePattern('env-regex', options)
  fillTag(options['tag'] ?? '', {})
  const target = driver.target?.(options)
  // Docker reads logs from the journal itself, so `cache-disabled` has no effect on that driver.
  const readable =
    !target || target.kind === 'journald' || !parseFlag('cache-disabled', options['cache-disabled'] || 'false')
  return { kept: true, readable, ...retentionOf(driver, options), ...(target ? { target } : {}) }
}

function retentionOf(
  { prefix, defaults, filesOfGivenSize }: Driver,
  options: Options,
): Pick<LogPlan, 'maxBytes' | 'maxFiles' | 'compress'> {
  const given = (option: string): string | undefined => options[`${prefix}${option}`]
  const maxBytes = parseBytes(`${prefix}max-size`, given('max-size') ?? defaults['max-size'])
  const defaultFiles = (given('max-size') === undefined ? undefined : filesOfGivenSize) ?? defaults['max-file'] ?? '1'
  const maxFiles = parseFiles(`${prefix}max-file`, given('max-file') ?? defaultFiles)
  const compress = parseFlag(`${prefix}compress`, given('compress') ?? defaults['compress'] ?? 'false')
  if (given('compress') !== undefined && compress && (maxFiles < 2 || maxBytes === undefined))
    refuse(`${prefix}compress cannot be true when ${prefix}max-file is less than 2 or ${prefix}max-size is not set`)
  return { maxBytes, maxFiles, compress: compress && maxFiles > 1 }
}

/**
 * Validates the mode. Both modes behave the same here. Lines are written to a file before they are forwarded, so a
 * container never waits for the destination. The file also holds more than a buffer in memory.
 */
function checkMode(options: Options): void {
  const mode = options['mode'] ?? ''
  if (!['', 'blocking', 'non-blocking'].includes(mode)) refuse(`logger: logging mode not supported: ${mode}`)
  const buffer = options['max-buffer-size']
  if (buffer === undefined) return
  if (mode !== 'non-blocking') refuse(`logger: max-buffer-size option is only supported with 'mode=non-blocking'`)
  parseBytes('max-buffer-size', buffer)
}

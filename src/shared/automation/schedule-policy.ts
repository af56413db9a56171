/** Reads the labels `essaim.schedule*` and the labels of swarm-cronjob. docs/guides/schedules.md describes them. */
import { Cron } from 'croner'
import { RestartCondition, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { messageOf, unlessMalformed } from '../base/errors.ts'
import { containerOf, isJobMode } from '../service-spec/lookups.ts'
import { badLabel, PERIOD, periodMs, type LabelReader } from './labels.ts'

export interface Times {
  /** The expression with its time zone. */
  readonly text: string
  /** Returns the first time after `ms`. Both are milliseconds since the epoch. */
  after(ms: number): number
}

const OVERLAPS = ['skip', 'allow', 'replace'] as const

export interface SchedulePolicy {
  readonly times: Times
  /** `restart` is a rolling restart of a service that runs all the time. */
  readonly action: 'run' | 'restart'
  /** The behaviour when a run is due while an earlier run has not ended. */
  readonly overlap: (typeof OVERLAPS)[number]
  /** Tasks per run, if the spec's mode is replicated. */
  readonly tasks: number
}

export const SCHEDULE = 'essaim.schedule'
const CRONJOB = 'swarm.cronjob'
const CRONJOB_LABELS = [
  'enable',
  'schedule',
  'skip-running',
  'replicas',
  'registry-auth',
  'query-registry',
  'scaledown',
]
/** 9999-12-31, the last day that the Engine API can show. */
const NEVER_MS = 253_402_214_400_000

/** @throws invalid-argument `bad-label` */
export function readSchedulePolicy(labels: LabelReader, spec: ServiceSpec): SchedulePolicy | undefined {
  labels.allowOnly(SCHEDULE, ['', '.timezone', '.overlap'])
  const overlap = labels.read(`${SCHEDULE}.overlap`, OVERLAPS.join(', '), (text) =>
    OVERLAPS.find((each) => each === text),
  )
  if (labels.flag(`${CRONJOB}.enable`)) return { ...readCronjob(labels, spec), ...(overlap && { overlap }) }
  if (labels.under(SCHEDULE).length === 0) return undefined
  if (!isJobMode(spec)) throw badLabel(SCHEDULE, 'needs the mode replicated-job or global-job')
  return { times: readTimes(labels, SCHEDULE), action: 'run', overlap: overlap ?? 'skip', tasks: 0 }
}

/** swarm-cronjob forces an update at each time. That runs a service whose tasks end, and restarts any other. */
function readCronjob(labels: LabelReader, spec: ServiceSpec): SchedulePolicy {
  if (labels.text(SCHEDULE) !== undefined) throw badLabel(SCHEDULE, `cannot be combined with ${CRONJOB}.enable`)
  const mode = spec.mode?.mode
  const isScaledToZero = mode?.$case === 'replicated' && mode.value.replicas === 0
  const ends = isJobMode(spec) || isScaledToZero || spec.task?.restart?.condition === RestartCondition.NONE
  return {
    times: readTimes(labels, `${CRONJOB}.schedule`),
    action: ends ? 'run' : 'restart',
    overlap: labels.flag(`${CRONJOB}.skip-running`) ? 'skip' : 'replace',
    tasks: labels.count(`${CRONJOB}.replicas`, 1) ?? 1,
  }
}

/** Unknown labels of swarm-cronjob are not errors, because its later versions may add some. */
export function cronjobWarnings(labels: LabelReader, spec: ServiceSpec): readonly string[] {
  if (!labels.flag(`${CRONJOB}.enable`)) return []
  const unknown = labels.under(CRONJOB).filter((name) => !CRONJOB_LABELS.includes(name.slice(CRONJOB.length + 1)))
  const warnings = unknown.map((name) => `label ${name} is not supported and has no effect`)
  if (labels.flag(`${CRONJOB}.registry-auth`) && containerOf(spec)?.registryAuth === '')
    warnings.push(`label ${CRONJOB}.registry-auth: the service has no credentials; deploy it with --with-registry-auth`)
  return warnings
}

/**
 * Reads a cron expression or `@every DURATION`, with an optional `TZ=ZONE` before it.
 * @throws invalid-argument `bad-label`
 */
export function readTimes(labels: LabelReader, name: string): Times {
  const [, prefixed, expression = ''] = /^(?:(?:CRON_)?TZ=(\S+)\s+)?(.*)$/s.exec(labels.text(name)?.trim() ?? '') ?? []
  if (expression === '') throw badLabel(name, 'missing; set a cron expression such as "0 3 * * *"')
  const zone = prefixed ?? labels.text(`${SCHEDULE}.timezone`) ?? 'UTC'
  if (!isTimeZone(zone)) {
    const source = prefixed === undefined ? `${SCHEDULE}.timezone` : name
    throw badLabel(source, `unknown time zone "${zone}"; use a name such as Europe/Paris`)
  }
  if (!expression.startsWith('@every')) return cronTimes(name, expression, zone)
  const everyMs = periodMs(expression.slice('@every'.length).trim())
  if (everyMs === undefined) throw badLabel(name, `@every needs ${PERIOD}`)
  return { text: expression, after: (ms) => Math.floor(ms / 1_000) * 1_000 + everyMs }
}

function cronTimes(name: string, expression: string, zone: string): Times {
  try {
    // Croner would read a text with a colon as the date of a single run.
    if (expression.includes(':')) throw new Error('it contains a colon')
    const cron = new Cron(expression, {
      ...(zone === 'UTC' ? { utcOffset: 0 } : { timezone: zone }),
      mode: '5-or-6-parts',
      // `0/15`, which swarm-cronjob accepts.
      sloppyRanges: true,
      fixedTimeRule: 'no-wildcard',
    })
    const after = (ms: number): number => cron.nextRun(new Date(ms))?.getTime() ?? NEVER_MS
    if (after(0) === NEVER_MS) throw new Error('no date matches')
    return { text: `${expression} (${zone})`, after }
  } catch (error) {
    const problem = messageOf(error)
      .replace(/^Cron\w*: |\.$/g, '')
      .replace(/^invalid configuration format .*/, 'it needs five parts, such as "0 3 * * *" for 03:00 each day')
    throw badLabel(name, `invalid schedule "${expression}": ${problem}; use "[second] minute hour day month weekday"`)
  }
}

function isTimeZone(timeZone: string): boolean {
  return (
    unlessMalformed(
      () => timeZone === 'UTC' || new Intl.DateTimeFormat('en', { timeZone }).resolvedOptions().timeZone !== '',
    ) ?? false
  )
}

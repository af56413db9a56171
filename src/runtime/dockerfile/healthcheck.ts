/** Parses `HEALTHCHECK [--interval=…] CMD …` and `HEALTHCHECK NONE`. */
import { invalidArgument } from '../../base/errors.ts'
import type { HealthConfig } from '../../engine-api/containers.ts'
import type { Flags } from './flags.ts'
import { jsonList } from './words.ts'

const TIMES = {
  interval: 'Interval',
  timeout: 'Timeout',
  'start-period': 'StartPeriod',
  'start-interval': 'StartInterval',
} as const

export const HEALTH_FLAGS = {
  interval: 'text',
  timeout: 'text',
  'start-period': 'text',
  'start-interval': 'text',
  retries: 'text',
} as const

const bad = (message: string): Error => invalidArgument('bad-instruction', message)

/** @throws invalid-argument `bad-instruction` */
export function readHealthcheck(text: string, flags: Flags): HealthConfig {
  const [, kind = '', command = ''] = /^(\S+)\s*([\s\S]*)$/.exec(text) ?? []
  if (kind.toUpperCase() === 'NONE') {
    if (command !== '') throw bad('HEALTHCHECK NONE takes no arguments')
    return { Test: ['NONE'] }
  }
  if (kind.toUpperCase() !== 'CMD') throw bad(`Unknown type "${kind}" in HEALTHCHECK (try CMD)`)
  if (command === '') throw bad('Missing command after HEALTHCHECK CMD')
  const list = jsonList(command)
  const times = Object.entries(TIMES).flatMap(([name, field]) =>
    flags.text(name) === '' ? [] : [[field, nanoseconds(name, flags.text(name))] as const],
  )
  const retries = flags.text('retries')
  if (!/^\d*$/.test(retries)) throw bad(`--retries must be a number of at least 0, not: ${retries}`)
  return {
    Test: list === undefined ? ['CMD-SHELL', command] : ['CMD', ...list],
    ...Object.fromEntries(times),
    ...(retries === '' ? {} : { Retries: Number(retries) }),
  }
}

const UNITS: Readonly<Record<string, number>> = { ns: 1, us: 1e3, µs: 1e3, ms: 1e6, s: 1e9, m: 60e9, h: 3_600e9 }
/** Minimum duration, as in Docker. */
const SHORTEST_NS = 1e6

/** Parses a Go duration such as `1h30m` or `500ms`. */
function nanoseconds(name: string, text: string): number {
  if (text === '0') return 0
  if (!/^(?:\d+(?:\.\d+)?(?:ns|us|µs|ms|s|m|h))+$/.test(text))
    throw bad(`time: invalid duration "${text}" of --${name}`)
  let total = 0
  for (const [, number = '', unit = ''] of text.matchAll(/(\d+(?:\.\d+)?)(ns|us|µs|ms|s|m|h)/g))
    total += Number(number) * (UNITS[unit] ?? 0)
  if (total > 0 && total < SHORTEST_NS) throw bad(`Interval "${name}" cannot be less than 1ms`)
  return total
}

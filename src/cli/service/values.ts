/** Parses the values of service flags. `run` uses some of them too. */
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { flagError } from '../../shared/syntax/csv.ts'
import { hostEntry, parseEnvFile } from '../../shared/syntax/entries.ts'
import type { ServiceSpecObject } from '../swarm-types.ts'
import { Flags, given, type Json } from '../parse/given-flags.ts'
import { readTextFile } from '../text-files.ts'
import { parsePairs } from '../values.ts'

/** Finds the ids of secrets and configs by their names. */
export interface FileIdLookup {
  secret(name: string): Promise<string>
  config(name: string): Promise<string>
}

/** @throws invalid-argument `env-file`, `text-encoding` */
export function readEnvFile(file: string, env: NodeJS.ProcessEnv): readonly string[] {
  let text: string
  try {
    text = readTextFile(file)
  } catch (error) {
    throw invalidArgument('env-file', messageOf(error))
  }
  return parseEnvFile(text, file, env)
}

/**
 * Removes `host`, or `host:1.2.3.4` with this address only, from lines of /etc/hosts. A line can have several names.
 */
export function withoutHost(lines: readonly string[], text: string): readonly string[] {
  const [onlyAddress, host] = /[:=]/.test(text) ? hostEntry(text).split(' ') : [undefined, text]
  return lines.flatMap((line) => {
    const [address = '', ...names] = line.trim().split(/\s+/)
    if (onlyAddress !== undefined && address !== onlyAddress) return [line]
    const kept = names.filter((name) => name !== host)
    return kept.length === 0 ? [] : [[address, ...kept].join(' ')]
  })
}

/**
 * Returns the fields of a health check that the flags set. An empty command selects the command of the image.
 * @throws invalid-argument `flag`, `flag-value`
 */
export function parseHealth(flags: Flags): Json | undefined {
  const test = flags.text('health-cmd')
  const timing = given({
    Interval: flags.duration('health-interval'),
    Timeout: flags.duration('health-timeout'),
    StartPeriod: flags.duration('health-start-period'),
    StartInterval: flags.duration('health-start-interval'),
    Retries: flags.integer('health-retries'),
  })
  if (flags.flag('healthcheck') === false) {
    if (test !== undefined || Object.keys(timing).length > 0)
      throw invalidArgument('flag', '--no-healthcheck conflicts with --health-* options')
    return { Test: ['NONE'] }
  }
  return test === undefined && Object.keys(timing).length === 0
    ? undefined
    : { ...(test !== undefined && { Test: test === '' ? [] : ['CMD-SHELL', test] }), ...timing }
}

/**
 * Applies the flags to a health check, and keeps its other fields. Any `--health-*` flag enables a disabled check.
 *
 * @throws invalid-argument `flag` for `--no-healthcheck` with a `--health-*` flag
 */
export function changedHealth(before: Json | undefined, flags: Flags): Json | undefined {
  const change = parseHealth(flags)
  if (change === undefined || isDisabled(change)) return change
  return { ...before, ...(isDisabled(before) && { Test: [] }), ...change }
}

const isDisabled = (health: Json | undefined): boolean => (health?.['Test'] as string[] | undefined)?.[0] === 'NONE'

/** `--log-driver` replaces the driver and all its options. `--log-opt` alone changes options of the current driver. */
export function changedLogDriver(before: Json | undefined, flags: Flags): Json | undefined {
  const name = flags.text('log-driver')
  const options = flags.list('log-opt')
  if (name !== undefined) return given({ Name: name, Options: options && parsePairs(options) })
  return options && { ...before, Options: { ...(before?.['Options'] as Json | undefined), ...parsePairs(options) } }
}

/** @throws invalid-argument `flag-value` unless the text is `spread=DESCRIPTOR` */
export function parsePreference(text: string): Json {
  const [strategy, descriptor = ''] = text.split(/=(.*)/s)
  if (strategy !== 'spread' || descriptor === '')
    throw flagError(
      'placement-pref',
      text,
      text.includes('=')
        ? `unsupported placement preference ${String(strategy)} (only spread is supported)`
        : 'placement preference must be of the format "<strategy>=<arg>"',
    )
  return { Spread: { SpreadDescriptor: descriptor } }
}

/** @throws invalid-argument `flag` if the mode is unknown, or a flag does not apply to it */
export function parseMode(flags: Flags): Json {
  const mode = flags.text('mode') ?? (flags.text('schedule') ? 'replicated-job' : 'replicated')
  const replicas = flags.integer('replicas')
  const concurrent = flags.integer('max-concurrent')
  if (replicas !== undefined && mode.startsWith('global'))
    throw invalidArgument('flag', 'replicas can only be used with replicated or replicated-job mode')
  if (concurrent !== undefined && mode !== 'replicated-job')
    throw invalidArgument('flag', 'max-concurrent can only be used with replicated-job mode')
  switch (mode) {
    case 'global':
      return { Global: {} }
    case 'global-job':
      return { GlobalJob: {} }
    case 'replicated-job':
      return { ReplicatedJob: given({ MaxConcurrent: concurrent ?? replicas, TotalCompletions: replicas }) }
    case 'replicated':
      return { Replicated: given({ Replicas: replicas ?? 1 }) }
    default:
      throw invalidArgument('flag', `Unknown mode: ${mode}, only replicated and global supported`)
  }
}

/** @throws invalid-argument `flag` if a flag does not apply to the service's mode */
export function changedMode(before: ServiceSpecObject['Mode'], flags: Flags): ServiceSpecObject['Mode'] {
  const replicas = flags.integer('replicas')
  const concurrent = flags.integer('max-concurrent')
  if (replicas === undefined && concurrent === undefined) return before
  if (before?.Replicated !== undefined && concurrent === undefined) return { Replicated: { Replicas: replicas ?? 0 } }
  if (before?.ReplicatedJob !== undefined) {
    return {
      ReplicatedJob: {
        ...before.ReplicatedJob,
        ...(replicas !== undefined && { TotalCompletions: replicas }),
        ...(concurrent !== undefined && { MaxConcurrent: concurrent }),
      },
    }
  }
  throw invalidArgument(
    'flag',
    replicas === undefined
      ? 'max-concurrent can only be used with replicated-job mode'
      : 'replicas can only be used with replicated mode',
  )
}

const CREDENTIAL_SOURCES = { 'config://': 'Config', 'file://': 'File', 'registry://': 'Registry' } as const

/**
 * Returns the credential spec. Only Windows supports it, and the engine refuses it with an error.
 *
 * @throws invalid-argument `flag-value` if the text is malformed
 */
export function parseCredentialSpec(text: string): Json {
  const found = Object.entries(CREDENTIAL_SOURCES).find(([prefix]) => text.startsWith(prefix))
  if (found === undefined)
    throw flagError(
      'credential-spec',
      text,
      'invalid credential spec: value must be prefixed with "config://", "file://", or "registry://"',
    )
  return { [found[1]]: text.slice(found[0].length) }
}

/** @throws invalid-argument `flag-value` */
export function checkEnv(flags: Flags, name: string): void {
  const bad = (flags.list(name) ?? []).find((entry) => entry === '' || entry.startsWith('='))
  if (bad !== undefined) throw flagError(name, bad, `invalid environment variable: ${bad}`)
}

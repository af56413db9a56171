/**
 * Lists the settings that SIGHUP can change: those that apply from the next request. dockerd can change some more,
 * which need a restart here.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Configuration } from './configuration.ts'

const RELOADABLE = [
  'labels',
  'logLevel',
  'insecureRegistries',
  'registryMirrors',
  'defaultRuntime',
  'authorizationPlugins',
] as const satisfies readonly (keyof Configuration)[]

type Reloadable = Pick<Configuration, (typeof RELOADABLE)[number]>

export function pickReloadable({
  labels,
  logLevel,
  insecureRegistries,
  registryMirrors,
  defaultRuntime,
  authorizationPlugins,
}: Configuration): Reloadable {
  return { labels, logLevel, insecureRegistries, registryMirrors, defaultRuntime, authorizationPlugins }
}

/** Returns the names of changed settings that apply only after a restart. */
export function changedForRestart(now: Configuration, next: Configuration): readonly string[] {
  const kept: readonly string[] = [...RELOADABLE, 'warnings']
  return (Object.keys(next) as (keyof Configuration)[]).filter(
    (key) => !kept.includes(key) && !isDeepStrictEqual(now[key], next[key]),
  )
}

/** Returns the attributes of the reload event, with dockerd's names. */
export function reloadAttributes(configuration: Configuration, hostname: string): Readonly<Record<string, string>> {
  return {
    debug: String(configuration.logLevel === 'debug'),
    'default-runtime': configuration.defaultRuntime,
    'insecure-registries': JSON.stringify(configuration.insecureRegistries),
    labels: JSON.stringify(configuration.labels),
    name: hostname,
    'registry-mirrors': JSON.stringify(configuration.registryMirrors),
  }
}

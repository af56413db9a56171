/** Reads and writes Docker's config.json: registry logins, the current context, and the user's default formats. */
import { existsSync, mkdirSync, realpathSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { failedPrecondition, systemErrorCode } from '../shared/base/errors.ts'
import { readTextFile } from './text-files.ts'

/** Keys with the user's default formats for lists. */
export type ConfiguredFormat =
  | 'psFormat'
  | 'imagesFormat'
  | 'networksFormat'
  | 'volumesFormat'
  | 'pluginsFormat'
  | 'statsFormat'
  | 'servicesFormat'
  | 'serviceInspectFormat'
  | 'tasksFormat'
  | 'nodesFormat'
  | 'secretFormat'
  | 'configFormat'

/** The fields of ~/.docker/config.json that this client reads. */
export interface ConfigFile extends Readonly<Partial<Record<ConfiguredFormat, string>>> {
  readonly auths?: Readonly<Record<string, { readonly auth?: string; readonly identitytoken?: string }>>
  readonly credsStore?: string
  readonly credHelpers?: Readonly<Record<string, string>>
  readonly currentContext?: string
  readonly detachKeys?: string
}

export const configPath = (configDir: string): string => join(configDir, 'config.json')

/**
 * Returns the config file. Returns {} when it does not exist or cannot be read; `configFault` reports the error once.
 */
export function readConfigFile(configDir: string): ConfigFile {
  const config = parsedConfig(configDir)
  return config instanceof Error ? {} : config
}

function parsedConfig(configDir: string): ConfigFile | Error {
  try {
    // As in docker, an empty file sets nothing.
    const config = JSON.parse(readTextFile(configPath(configDir)).trim() || '{}') as ConfigFile | null
    return typeof config === 'object' && config !== null && !Array.isArray(config)
      ? config
      : new TypeError('it does not contain a JSON object')
  } catch (error) {
    return systemErrorCode(error) === 'ENOENT' || systemErrorCode(error) === 'ENOTDIR' ? {} : (error as Error)
  }
}

/** Returns a warning when config.json cannot be used, or undefined when it can. */
export function configFault(configDir: string): string | undefined {
  const config = parsedConfig(configDir)
  if (config instanceof Error) return `Error parsing config file (${configPath(configDir)}): ${config.message}`
  const broken = Object.values(config.auths ?? {}).find(({ auth = '' }) => !/^[A-Za-z0-9+/]*={0,2}$/.test(auth.trim()))
  return broken === undefined
    ? undefined
    : `Error parsing config file (${configPath(configDir)}): credentials that are not base64`
}

/**
 * Writes config.json atomically, because a half-written file would lose all logins. If it is a symbolic link, the
 * link's target is replaced.
 *
 * @throws failed-precondition `config-file` when the existing file cannot be parsed, to avoid replacing it
 */
export function writeConfigFile(configDir: string, config: object): void {
  mkdirSync(configDir, { recursive: true, mode: 0o700 })
  const known = parsedConfig(configDir)
  if (known instanceof Error)
    throw failedPrecondition('config-file', `${configPath(configDir)} was not changed: ${known.message}`)
  const file = existsSync(configPath(configDir)) ? realpathSync(configPath(configDir)) : configPath(configDir)
  writeFileSync(`${file}.new`, JSON.stringify(config, undefined, '\t'), { mode: 0o600 })
  renameSync(`${file}.new`, file)
}

/** Parses environment variables and host names, as flags and Compose files give them. */
import { flagError } from './csv.ts'
import { hasInvalidBytes, invalidEncoding, splitLines } from '../base/text.ts'

type Variables = Readonly<Record<string, string | undefined>>

/** Returns the lines of a file that are neither blank nor comments. @throws invalid-argument `text-encoding` */
export function listEntries(text: string, file: string): readonly string[] {
  return splitLines(text).flatMap((line, index) => {
    const entry = line.trimStart()
    if (entry === '' || entry.startsWith('#')) return []
    if (hasInvalidBytes(entry)) throw invalidEncoding(`${file}:${index + 1}`)
    return entry
  })
}

/**
 * Returns the `NAME=value` entries of a file for `--env-file`. A name without a value is read from `env`.
 * @throws invalid-argument `text-encoding`
 */
export function parseEnvFile(text: string, file: string, env: Variables): readonly string[] {
  return listEntries(text, file).flatMap((line) =>
    line.includes('=') || env[line] !== undefined ? envEntry(line, env) : [],
  )
}

/**
 * Converts an `--env` value. `NAME` without a value is read from the client's environment. If it is not set there,
 * `NAME` alone removes the image's variable.
 */
export function envEntry(entry: string, env: Variables): readonly string[] {
  if (entry.includes('=')) return [entry]
  const value = env[entry]
  return [value === undefined ? entry : `${entry}=${value}`]
}

/**
 * Converts `host:1.2.3.4` or `host=1.2.3.4` to `1.2.3.4 host`, the format of /etc/hosts.
 * @throws invalid-argument `flag-value`
 */
export function hostEntry(entry: string): string {
  const found = /^([^:=]+)[:=](.+)$/.exec(entry)
  if (found?.[1] === undefined || found[2] === undefined)
    throw flagError('host', entry, `bad format for add-host: "${entry}"`)
  return `${found[2].replace(/^\[|\]$/g, '')} ${found[1]}`
}

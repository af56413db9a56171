/** Collects the environment variables of a service. Follows compose-spec, 05-services.md. */
import { invalidArgument } from '../base/errors.ts'
import { parseEnvFile as parseRawEnvFile } from '../syntax/entries.ts'
import { parseEnvFile } from './env-file.ts'
import { readText, resolve, type ComposeFolder } from './files.ts'
import type { Environment } from './interpolate.ts'
import { parsePairs } from './merge.ts'
import { isRecord } from './schema.ts'
import { parseBool, parseText, type Tree } from './values.ts'

/**
 * Returns the variables by name. `environment` takes precedence over `env_file`. A name without a value gets its value
 * from the client. If it is not set there, its value is null, which removes the image's variable.
 */
export function readVariables(
  { environment, env_file: files }: Tree,
  folder: ComposeFolder,
  client: Environment,
  warn?: (text: string) => void,
): ReadonlyMap<string, string | null> {
  const listed: readonly unknown[] = Array.isArray(files) ? files : files === undefined || files === null ? [] : [files]
  const fromFiles: Record<string, string> = {}
  for (const entry of listed.map((each) => (isRecord(each) ? each : { path: each }))) {
    const path = resolve(folder.workingDir, String(entry['path']))
    if (parseBool(entry['required']) === false && folder.read(path) === undefined) continue
    const [text, format] = [readText(folder, path), parseText(entry['format']) ?? '']
    if (format === 'raw') Object.assign(fromFiles, parsePairs(parseRawEnvFile(text, client)))
    else if (format === '') Object.assign(fromFiles, parseEnvFile(text, path, { ...fromFiles, ...client }, warn))
    else throw invalidArgument('compose-file', `env_file ${path}: format must be raw or left out, not ${format}`)
  }
  const all = [...Object.entries(fromFiles), ...Object.entries(parsePairs(environment))]
  return new Map(all.map(([name, value]) => [name, value ?? client[name] ?? null]))
}

/** Collects the environment variables of a service. Follows compose-spec, 05-services.md. */
import { resolvePath } from '../base/clean-path.ts'
import { parseEnvFile as parseRawEnvFile } from '../syntax/entries.ts'
import { parseEnvFile } from './env-file.ts'
import { readText } from './files.ts'
import { valueOf } from './interpolate.ts'
import type { ComposeFile } from './load.ts'
import { listed, parsePairs } from './merge.ts'
import { errorAt } from './errors.ts'
import { isRecord } from './schema.ts'
import { parseBool, parseText, type Tree } from './values.ts'

/**
 * Returns the variables by name. `environment` takes precedence over `env_file`. A name without a value gets its value
 * from the client. If it is not set there, its value is null, which removes the image's variable. The stack's variables
 * count as the last lines of the project's `.env`, which then need not exist.
 */
export function readVariables(
  service: string,
  { environment, env_file: files }: Tree,
  { folder, environment: client, stackVariables }: ComposeFile,
  warn?: (text: string) => void,
): ReadonlyMap<string, string | null> {
  const place = `${service}.env_file`
  const fromFiles: Record<string, string> = {}
  for (const entry of listed(files).map((each) => (isRecord(each) ? each : { path: each }))) {
    const path = resolvePath(folder.workingDir, String(entry['path']))
    const ofStack = path === resolvePath(folder.workingDir, '.env') ? stackVariables : {}
    const isOptional = parseBool(entry['required']) === false || Object.keys(ofStack).length > 0
    const text = isOptional && folder.read(path) === undefined ? '' : readText(folder, path, place)
    const format = parseText(entry['format']) ?? ''
    if (format === 'raw') Object.assign(fromFiles, parsePairs(parseRawEnvFile(text, client)))
    else if (format === '') Object.assign(fromFiles, parseEnvFile(text, path, { ...fromFiles, ...client }, warn))
    else throw errorAt(place, `${place}: format must be raw or left out, not ${format}`)
    Object.assign(fromFiles, ofStack)
  }
  const all = [...Object.entries(fromFiles), ...Object.entries(parsePairs(environment))]
  return new Map(all.map(([name, value]) => [name, value ?? valueOf(client, name) ?? null]))
}

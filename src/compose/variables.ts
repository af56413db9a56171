/**
 * Collects the environment variables of a service. `environment` takes precedence over `env_file`. Follows docker/cli,
 * cli/compose/loader.
 */
import { parseEnvFile } from '../syntax/entries.ts'
import { readText, resolve, type ComposeFolder } from './files.ts'
import type { Environment } from './interpolate.ts'
import { parsePairs } from './merge.ts'
import { isRecord } from './schema.ts'
import { parseBool, type Tree } from './values.ts'

/**
 * Returns the variables by name. The value null removes the image's variable. A variable without a value, or with an
 * empty one, gets its value from the client's environment, if it is set there.
 */
export function readVariables(
  { environment, env_file: files }: Tree,
  folder: ComposeFolder,
  client: Environment,
): ReadonlyMap<string, string | null> {
  const listed: readonly unknown[] = Array.isArray(files) ? files : files === undefined || files === null ? [] : [files]
  const fromFiles = listed.flatMap((entry) => {
    const path = resolve(folder.workingDir, String(isRecord(entry) ? entry['path'] : entry))
    return isRecord(entry) && parseBool(entry['required']) === false && folder.read(path) === undefined
      ? []
      : parseEnvFile(readText(folder, path), client)
  })
  const all = [...Object.entries(parsePairs(fromFiles)), ...Object.entries(parsePairs(environment))]
  return new Map(all.map(([name, value]) => [name, value === null || value === '' ? (client[name] ?? value) : value]))
}

/** Finds the values on the user's machine that have no effect, because the stack stores different ones. */
import { DOT_ENV, parseKey, selectKeys, toFileKey } from '../../api-types/stack-variables.ts'
import type { ReleaseEffect } from '../../risks/index.ts'
import { expandLines, type EnvLine } from '../env-file.ts'
import { valueOf } from '../interpolate.ts'
import type { ComposeFile } from '../load.ts'
import type { EnvFiles } from './env-files.ts'
import { listDefaultFiles } from './kept-files.ts'
import { unlessInvalid } from './templates.ts'

interface OverrideSearch {
  readonly file: ComposeFile
  readonly envFiles: EnvFiles
  /** Says whether the file at an absolute path is not in git. */
  readonly isLocal: (path: string) => boolean
}

/**
 * Returns one effect that names the stored variables which override another value of the shell or of an untracked env
 * file, or none.
 *
 * @param variablesOf such as `shop` or `--previews shop`
 */
export function listOverrideEffects(search: OverrideSearch, variablesOf: string): readonly ReleaseEffect[] {
  const keys = [...new Set([...listInReferences(search), ...listInEnvFiles(search)])].sort()
  return keys.length === 0 ? [] : [{ kind: 'overriding-variables', variablesOf, keys }]
}

/** Compares the values for `${NAME}`. */
function listInReferences({ file, envFiles, isLocal }: OverrideSearch): readonly string[] {
  const { shell, stackVariables } = file
  const own = listDefaultFiles(file).filter(({ path, isKept }) => isLocal(path) && !isKept)
  const values = new Map(own.toReversed().flatMap(({ lines }) => [...readValues(file, lines)]))
  return envFiles.usage.Mentioned.flatMap((name) => {
    const key = [toFileKey(DOT_ENV, name), name].find((each) => Object.hasOwn(stackVariables, each))
    if (key === undefined) return []
    return differs(file, key, valueOf(shell, name) ?? values.get(name)) ? key : []
  })
}

function listInEnvFiles({ file, envFiles, isLocal }: OverrideSearch): readonly string[] {
  const own = envFiles.all.filter(({ path, exists }) => exists && isLocal(path))
  return own.flatMap(({ name: fileName, lines }) => {
    const keys = selectKeys(envFiles.usage, fileName, Object.keys(file.stackVariables))
    const winners = new Map(keys.map((key) => [parseKey(key).name, key]))
    const values = readValues(file, lines)
    return [...winners].flatMap(([name, key]) => (differs(file, key, values.get(name)) ? key : []))
  })
}

const differs = ({ stackVariables }: ComposeFile, key: string, local: string | undefined): boolean =>
  local !== undefined && local !== stackVariables[key]

/** Returns the values that the lines of a file would have. An invalid file has none. */
function readValues({ environment }: ComposeFile, lines: readonly EnvLine[]): ReadonlyMap<string, string> {
  return unlessInvalid(() => expandLines(lines, (name) => valueOf(environment, name), {})) ?? new Map()
}

/** Finds what a release takes from files that git does not track, apart from the files that volumes get. */
import type { UntrackedSources } from '../api-types/releases.ts'
import type { Upload } from './build-contexts.ts'
import type { Conversion } from './conversion.ts'
import { walkFiles } from './directory-files.ts'
import { relative, resolveFilePath } from './files.ts'
import { listNames, valueOf } from './interpolate.ts'
import type { ComposeFile } from './load.ts'
import { nameOf } from './names.ts'
import { refuseStoredValue } from './stored-values.ts'

/** Returns the absolute paths of the files of secrets or configs, by their keys. */
export function listPayloadPaths(
  { project, directory }: ComposeFile,
  kind: 'secrets' | 'configs',
): ReadonlyMap<string, string> {
  const payloads = [...project[kind]]
  return new Map(
    payloads.flatMap(([key, { file }]) => (file === undefined ? [] : [[key, resolveFilePath(directory, file)]])),
  )
}

/** @param isLocal says whether the file at an absolute path is not in git */
export function describeUntracked({ file, stack }: Conversion, isLocal: (path: string) => boolean): UntrackedSources {
  const listLocal = (kind: 'secrets' | 'configs'): readonly string[] =>
    [...listPayloadPaths(file, kind)]
      .filter(([, path]) => isLocal(path))
      .map(([key]) => nameOf(kind, key, file.project[kind].get(key) ?? {}, stack).name)
  return { Secrets: listLocal('secrets'), Configs: listLocal('configs') }
}

/**
 * Refuses to send the untracked files of a read-only directory if the variables of a delegated stack have changed the
 * project's mounts. A directory is sent as a whole only if no mount writes to it. A variable can remove such a mount by
 * changing its source, by covering its target, or by disabling its service.
 *
 * @throws invalid-argument `stored-value`; failed-precondition `git-failed`
 */
export function checkStoredMounts(conversion: Conversion, uploads: readonly Upload[]): void {
  const names = listStoredMountVariables(conversion)
  if (names.length === 0) return
  for (const { path } of uploads.filter(({ kind }) => kind === 'directory')) {
    const files = walkFiles(conversion, { path, isOfDatabase: false, mounted: [path], without: [] })
    if (files.every(({ isTracked, isPlaceholder }) => isTracked || isPlaceholder)) continue
    const directory = relative(conversion.file.directory.workingDir, path)
    throw refuseStoredValue(
      directory,
      'the mounts that decide whether its untracked files are sent',
      names.join(' and '),
    )
  }
}

function listStoredMountVariables({ file, services }: Conversion): readonly string[] {
  const isStored = (value: string | undefined): boolean => value !== undefined && file.storedValues?.has(value) === true
  const names = file.origins
    .flatMap(({ document }) => document.templates)
    .filter(({ path, value }) => path.slice(2).includes('volumes') && isStored(value))
    .flatMap(({ text }) => listNames(text))
  const hasDisabledMounts = [...file.project.services].some(([name, { volumes }]) => volumes && !services.has(name))
  if (hasDisabledMounts && isStored(valueOf(file.environment, 'COMPOSE_PROFILES'))) names.push('COMPOSE_PROFILES')
  return [...new Set(names)]
}

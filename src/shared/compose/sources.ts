/** The record of a release's Compose files. */
import type { ReleaseSource } from '../api-types/releases.ts'
import type { Conversion } from './conversion.ts'
import { readDocuments, type ComposeDocument } from './document.ts'
import { isAbsolute } from './files.ts'
import { isRecord } from './shapes.ts'
import { parseList, parseText, tree } from './values.ts'
import { toRecordedName } from './variables/kept-files.ts'

/** The `Path` of a file that came from standard input. */
export const STDIN_PATH = '-'

/** Returns the files that the user has named first, in their order, and then those that they refer to. */
export function listSources({ file, findRepository }: Conversion): readonly ReleaseSource[] {
  const { workingDir } = file.directory
  const top = findRepository(workingDir)?.top
  const toPath = ({ file: written, path }: ComposeDocument): string => {
    if (path === undefined) return STDIN_PATH
    if (top !== undefined) return toRecordedName(top, path)
    return isAbsolute(written) ? toRecordedName(workingDir, path) : written.replace(/^\.\//, '')
  }
  const sources = new Map<string, ReleaseSource>()
  for (const { document, isNamed } of file.origins.toSorted((a, b) => Number(!a.isNamed) - Number(!b.isNamed))) {
    const Name = document.path === undefined ? 'compose.yaml' : toRecordedName(workingDir, document.path)
    if (!sources.has(Name)) sources.set(Name, { Name, Text: document.text, ...(isNamed && { Path: toPath(document) }) })
  }
  return [...sources.values()]
}

/** Returns the files that the user has named. @throws invalid-argument `compose-file` */
export function listNamedSources(sources: readonly ReleaseSource[]): readonly ReleaseSource[] {
  if (sources.some(({ Path }) => Path !== undefined)) return sources.filter(({ Path }) => Path !== undefined)
  if (sources.length <= 1) return sources
  // Below `SOURCE_PATHS_LEVEL`, nothing marks them. They end with the last file to which no other refers.
  const references = sources
    .flatMap(parseSource)
    .flatMap(listReferredFiles)
    .map((path) => `/${path.replace(/^(\.\.?\/)+/, '')}`)
  const last = sources.findLastIndex(({ Name }) => !references.some((path) => `/${Name}`.endsWith(path)))
  return sources.slice(0, Math.max(last, 0) + 1)
}

function parseSource({ Text }: ReleaseSource): readonly ComposeDocument[] {
  const directory = { workingDir: '/', home: '/', read: () => undefined }
  return readDocuments('-', { directory, environment: {}, stdin: Text, keepsTemplate: () => true })
}

/** Returns the paths under `include` and `extends`, as they were written. */
export function listReferredFiles({ tree: content }: ComposeDocument): readonly string[] {
  const includes: readonly unknown[] = Array.isArray(content['include']) ? content['include'] : []
  const services = Object.values(tree(content['services']))
  return [
    ...includes.flatMap((entry) => parseList(isRecord(entry) ? entry['path'] : entry) ?? []),
    ...services.flatMap((service) => parseText(tree(tree(service)['extends'])['file']) ?? []),
  ]
}

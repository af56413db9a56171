/** Reads one Compose file: parses its YAML, and interpolates variables. Errors name the file and line. */
import type { Allowance } from '../base/allowance.ts'
import { invalidArgument } from '../base/errors.ts'
import { readText, resolveFilePath, type ComposeDirectory } from './files.ts'
import {
  formatPlace,
  interpolate,
  interpolateTree,
  listNames,
  valueOf,
  type Environment,
  type Path,
} from './interpolate.ts'
import { findSharedName, toServicePath, toWrittenPath, withJobsAsServices } from './job-section.ts'
import { createSizeLimit } from './limits.ts'
import type { Tree } from './merge.ts'
import { isRecord } from './shapes.ts'
import { parseYaml, type YamlDocument } from './yaml.ts'

/** A text with a `$`. */
interface Template {
  readonly path: Path
  /** As it was written. */
  readonly text: string
  readonly value: string
}

/** One of the YAML documents of a file. Most files have only one. */
export interface ComposeDocument extends Pick<YamlDocument, 'reset' | 'override'> {
  readonly file: string
  /** Its position in the file. */
  readonly index: number
  /** Absolute; undefined for standard input. */
  readonly path: string | undefined
  /** Of the whole file. */
  readonly text: string
  /** Returns `file:line`. */
  readonly where: (path: Path) => string
  /** The variables without a default that are not set, each with its first `file:line`. */
  readonly unset: ReadonlyMap<string, string>
  readonly templates: readonly Template[]
  /** Has the jobs under `services`, as do the paths of `templates`. The paths of the tags are as written. */
  readonly tree: Tree
  /** The same with its `jobs` apart. */
  readonly written: Tree
}

export interface DocumentOptions {
  readonly directory: ComposeDirectory
  readonly environment: Environment
  /** Content of standard input, which is read when the file is `-`. */
  readonly stdin?: string
  readonly skipInterpolation?: boolean
  /** The relative path that replaces `$PWD` at the start of a mount's source. Without it, that is a variable. */
  readonly projectPath?: string | undefined
  /**
   * Says which texts stay as they were written. The structure is then not checked, because one may stand for a number.
   */
  readonly keepsTemplate?: (path: Path, text: string) => boolean
}

const EMPTY: YamlDocument = { value: {}, reset: [], override: [], lineOf: () => 1 }

/**
 * Returns at least one document, even for a file that has only comments.
 *
 * @param size shared by all files of a project
 * @throws invalid-argument `compose-file` unless each is a YAML mapping
 */
export function readDocuments(
  file: string,
  options: DocumentOptions,
  size = createSizeLimit(),
): readonly ComposeDocument[] {
  const path = file === '-' ? undefined : resolveFilePath(options.directory, file)
  const text = path === undefined ? (options.stdin ?? '') : readText(options.directory, file)
  const documents = parseYaml(text, file, { size, isRecorded: options.keepsTemplate !== undefined })
  return (documents.length > 0 ? documents : [EMPTY]).map((document, index) => ({
    file,
    index,
    path,
    text,
    ...interpolateDocument(file, document, options, size),
  }))
}

function interpolateDocument(
  file: string,
  { value: parsed, reset, override, lineOf }: YamlDocument,
  options: DocumentOptions,
  size: Allowance,
): Omit<ComposeDocument, 'file' | 'index' | 'path' | 'text'> {
  if (!isRecord(parsed)) throw invalidArgument('compose-file', `${file}: top-level object must be a mapping`)
  const where = (path: Path): string => `${file}:${lineOf(toWrittenPath(parsed, path))}`
  const shared = findSharedName(parsed)
  if (shared !== undefined)
    throw invalidArgument(
      'compose-file',
      `${where(['jobs', shared])}: ${shared} is both a service and a job; rename one`,
    )
  const unset = new Map<string, string>()
  const templates: Template[] = []
  const expand = (template: string, writtenPath: Path): string => {
    const path = toServicePath(writtenPath)
    const written = withProjectPath(template, path, options.projectPath)
    if (options.keepsTemplate?.(path, written) === true) return written
    for (const name of listNames(written)) size.spend(valueOf(options.environment, name)?.length ?? 0)
    const value = interpolate(written, options.environment, `${formatPlace(writtenPath)} (${where(path)})`, (name) =>
      unset.set(name, unset.get(name) ?? where(path)),
    )
    templates.push({ path, text: written, value })
    return value
  }
  const tree = withoutExtensions(
    options.skipInterpolation === true ? parsed : (interpolateTree(parsed, expand) as Tree),
  )
  return { where, unset, templates, written: tree, tree: withJobsAsServices(tree), reset, override }
}

/** `$PWD/data` is a habit from `docker run`, which takes no relative paths. No node has the client's directory. */
function withProjectPath(
  text: string,
  [kind, , key, , field = 'source']: Path,
  projectPath: string | undefined,
): string {
  const isSource = kind === 'services' && key === 'volumes' && field === 'source'
  if (!isSource || projectPath === undefined) return text
  return text.replace(/^\$(PWD|\{PWD(:?[-?][^{}]*)?\})(?=[/:]|$)/, () => projectPath.replaceAll('$', '$$$$'))
}

/** Removes the top-level `x-` fields, which only hold content for anchors. */
function withoutExtensions(tree: Tree): Tree {
  return Object.fromEntries(Object.entries(tree).filter(([key]) => !key.startsWith('x-')))
}

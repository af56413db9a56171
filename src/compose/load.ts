/**
 * Loads compose files and merges them in the given order. Each file is read and checked by `document.ts`, and combined
 * with the files that it includes and the services that it extends.
 *
 * Follows compose-spec: 13-merge.md, 14-include.md, 05-services.md (extends).
 */
import { invalidArgument } from '../base/errors.ts'
import { readDocument, type ComposeDocument, type DocumentOptions } from './document.ts'
import { parseEnvFile } from './env-file.ts'
import { dirname, isAbsolute, readText, resolve, type ComposeFolder } from './files.ts'
import type { Environment } from './interpolate.ts'
import { mergeTrees, withoutPath, type Tree } from './merge.ts'
import { isRecord } from './schema.ts'
import { parseList, parseText, tree } from './values.ts'

export interface ComposeFile {
  /** The folder of the first file. Relative paths start there. */
  readonly folder: ComposeFolder
  readonly tree: Tree
  /** The client's variables, and those of the file `.env`. */
  readonly environment: Environment
}

export type ComposeLoadOptions = DocumentOptions

/** Maximum depth of files that include or extend each other. A greater depth is reported as a cycle. */
const MAX_DEPTH = 30

export function loadComposeFiles(files: readonly string[], options: ComposeLoadOptions): ComposeFile {
  const [first] = files
  if (first === undefined) throw invalidArgument('compose-file', 'Specify a Compose file (with --compose-file)')
  const start = options.folder.workingDir
  const workingDir = first === '-' ? start : dirname(resolve(start, first))
  const environment = withEnvFiles(options, workingDir)
  const whole = withoutIncludes(loadTogether(files, { ...options, environment, workingDir, depth: 0 }))
  return { folder: { ...options.folder, workingDir }, tree: whole, environment }
}

/**
 * Adds the variables of files to the environment, whose own variables take precedence.
 *
 * @param paths by default `.env` in `workingDir`, if it exists
 */
function withEnvFiles(
  { folder, environment }: DocumentOptions,
  workingDir: string,
  paths?: readonly string[],
): Environment {
  const files = paths ?? [resolve(workingDir, '.env')].filter((path) => folder.read(path) !== undefined)
  const fromFiles: Record<string, string> = {}
  for (const path of files)
    Object.assign(fromFiles, parseEnvFile(readText(folder, path), path, { ...fromFiles, ...environment }))
  return { ...fromFiles, ...environment }
}

interface Loading extends ComposeLoadOptions {
  readonly workingDir: string
  readonly depth: number
}

function loadTogether(files: readonly string[], loading: Loading): Tree {
  return files
    .map((file) => loadOne(file, loading))
    .reduce<Tree>((merged, { tree: over, reset, override }) => {
      const base = [...reset, ...override].reduce(withoutPath, merged)
      return mergeTrees(base, reset.reduce(withoutPath, over))
    }, {})
}

/** Loads a file together with all files that it refers to. */
function loadOne(file: string, loading: Loading): ComposeDocument {
  if (loading.depth > MAX_DEPTH) throw invalidArgument('compose-file', `${file}: include cycle detected`)
  const document = readDocument(file, loading)
  const services = Object.fromEntries(
    Object.keys(tree(document.tree['services'])).map((name) => [
      name,
      extended({ name, file, document: document.tree, loading, depth: 0 }),
    ]),
  )
  const own: Tree = 'services' in document.tree ? { ...document.tree, services } : document.tree
  return { ...document, tree: included(file, own, loading) }
}

// ---------------------------------------------------------------------------------------------- extends

interface Extending {
  readonly name: string
  readonly file: string
  readonly document: Tree
  readonly loading: Loading
  readonly depth: number
}

/** Returns a service merged over the service that it extends. */
function extended({ name, file, document, loading, depth }: Extending): unknown {
  const service = tree(document['services'])[name]
  if (!isRecord(service) || !('extends' in service)) return service
  if (depth > MAX_DEPTH)
    throw invalidArgument('compose-file', `${file}: services.${name}: circular reference in extends`)
  const { extends: reference, ...own } = service
  const base = isRecord(reference) ? reference : { service: reference }
  const otherName = parseText(base['service'])
  if (otherName === undefined)
    throw invalidArgument('compose-file', `${file}: services.${name}.extends needs the name of a service`)
  const otherFile = parseText(base['file'])
  const path = otherFile === undefined ? file : resolve(loading.workingDir, otherFile)
  const other = otherFile === undefined ? document : readDocument(path, loading).tree
  if (!(otherName in tree(other['services'])))
    throw invalidArgument(
      'compose-file',
      `${file}: services.${name}.extends: service "${otherName}" not found in ${path}`,
    )
  const from = extended({
    name: otherName,
    file: path,
    document: other,
    loading: otherFile === undefined ? loading : { ...loading, workingDir: dirname(path) },
    depth: depth + 1,
  })
  return mergeTrees(otherFile === undefined ? tree(from) : serviceFrom(dirname(path), tree(from)), own)
}

// ---------------------------------------------------------------------------------------------- include

/**
 * Merges a file over the files that it includes. The same name in both is an error, unless both definitions are equal.
 */
function included(file: string, own: Tree, loading: Loading): Tree {
  const entries = Array.isArray(own['include']) ? (own['include'] as unknown[]) : []
  const others = entries.map((entry) => includedTree(file, isRecord(entry) ? entry : { path: entry }, loading))
  return [...others, own].reduce<Tree>((merged, each) => joined(file, merged, each), {})
}

function includedTree(file: string, entry: Tree, loading: Loading): Tree {
  const paths = (parseList(entry['path']) ?? []).map((path) => resolve(loading.workingDir, path))
  const [first] = paths
  if (first === undefined) throw invalidArgument('compose-file', `${file}: include needs a path`)
  const folder = parseText(entry['project_directory'])
  const workingDir = folder === undefined ? dirname(first) : resolve(loading.workingDir, folder)
  const environment = withEnvFiles(
    loading,
    workingDir,
    parseList(entry['env_file'])?.map((path) => resolve(loading.workingDir, path)),
  )
  return treeFrom(
    workingDir,
    withoutIncludes(loadTogether(paths, { ...loading, environment, workingDir, depth: loading.depth + 1 })),
  )
}

const RESOURCES = ['services', 'networks', 'volumes', 'secrets', 'configs'] as const

function joined(file: string, base: Tree, over: Tree): Tree {
  const merged: Record<string, unknown> = { ...base, ...over }
  for (const kind of RESOURCES) {
    const [before, after] = [tree(base[kind]), tree(over[kind])]
    for (const [name, value] of Object.entries(after)) {
      if (name in before && !isSame(before[name], value))
        throw invalidArgument('compose-file', `${file}: ${kind}.${name} conflicts with an imported resource`)
    }
    if (kind in base || kind in over) merged[kind] = { ...before, ...after }
  }
  return merged
}

/** Compares two parsed values. The order of keys does not count. */
function isSame(left: unknown, right: unknown): boolean {
  const sorted = (_key: string, value: unknown): unknown =>
    isRecord(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value
  return JSON.stringify(left, sorted) === JSON.stringify(right, sorted)
}

function withoutIncludes(whole: Tree): Tree {
  return Object.fromEntries(Object.entries(whole).filter(([key]) => key !== 'include'))
}

// ------------------------------------------------------------------------------ paths of another folder

/** Makes the relative paths of a file in another folder absolute. */
function treeFrom(folder: string, whole: Tree): Tree {
  const each = (kind: string, change: (value: Tree) => Tree): Tree =>
    kind in whole
      ? {
          [kind]: Object.fromEntries(
            Object.entries(tree(whole[kind])).map(([name, value]) => [name, isRecord(value) ? change(value) : value]),
          ),
        }
      : {}
  const payload = (value: Tree): Tree =>
    typeof value['file'] === 'string' ? { ...value, file: resolve(folder, value['file']) } : value
  return {
    ...whole,
    ...each('services', (service) => serviceFrom(folder, service)),
    ...each('secrets', payload),
    ...each('configs', payload),
  }
}

function serviceFrom(folder: string, service: Tree): Tree {
  const { volumes, env_file: files } = service
  const fileFrom = (entry: unknown): unknown =>
    isRecord(entry) ? { ...entry, path: resolve(folder, String(entry['path'])) } : resolve(folder, String(entry))
  return {
    ...service,
    ...(Array.isArray(volumes) && { volumes: volumes.map((entry: unknown) => volumeFrom(folder, entry)) }),
    ...(files !== undefined && files !== null && { env_file: (Array.isArray(files) ? files : [files]).map(fileFrom) }),
  }
}

/**
 * Makes the source of a bind mount absolute, in the short form `./data:/data` or the long form. Leaves volume names
 * unchanged.
 */
function volumeFrom(folder: string, entry: unknown): unknown {
  if (!isRecord(entry)) return /^\.{1,2}(\/|:|$)/.test(String(entry)) ? resolve(folder, String(entry)) : entry
  const { type, source } = entry
  return type === 'bind' && typeof source === 'string' && !isAbsolute(source) && !source.startsWith('~')
    ? { ...entry, source: resolve(folder, source) }
    : entry
}

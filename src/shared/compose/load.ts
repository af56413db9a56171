/**
 * Loads compose files and merges them in the given order. Each file is read by `document.ts`, and combined with the
 * files that it includes and the services that it extends.
 *
 * Follows compose-spec: 13-merge.md, 14-include.md, 05-services.md (extends).
 */
import type { KeptEnvFiles } from '../api-types/stack-variables.ts'
import type { Allowance } from '../base/allowance.ts'
import { resolvePath } from '../base/clean-path.ts'
import { invalidArgument } from '../base/errors.ts'
import { readDocuments, type ComposeDocument } from './document.ts'
import { withoutDottedNames } from './dotted-names.ts'
import { expandLines, parseEnvLines, type EnvLine } from './env-file.ts'
import { dirname, readText, relative, resolveFilePath, type ComposeDirectory } from './files.ts'
import { findComposeFiles, locateProject, type SearchOptions } from './find.ts'
import { valueOf, type Environment, type Path } from './interpolate.ts'
import { hasTriggers, withJobsApart, withJobsAsServices } from './job-section.ts'
import { createDocumentLimit, createSizeLimit, MAX_DEPTH, MAX_SERVICES } from './limits.ts'
import { getOrCreate } from './maps.ts'
import { listed, mergeTrees, withoutDuplicates, withoutPaths, type Tree } from './merge.ts'
import { serviceFrom, treeFrom } from './moved-paths.ts'
import { withoutDots } from './names.ts'
import { listDocuments, withLines, type Origin } from './places.ts'
import { checkShape, parseProject, parseTemplates, type ComposeProject, type TemplatedProject } from './schema.ts'
import { isRecord } from './shapes.ts'
import { checkStoredProfiles, checkStoredValues, unlessRequired, type Delegation } from './stored-values.ts'
import { isSame, parseList, parseText, tree } from './values.ts'
import { toGeneralVariables } from './variables/expand.ts'
import { checkKeptLines, findKeptLines, listDefaultFiles } from './variables/kept-files.ts'

/** Compose files that are merged, but not yet parsed. */
export interface MergedFiles {
  /** The directory of the first file. Relative paths start there. */
  readonly directory: ComposeDirectory
  /** The merged YAML, for printing it and for finding lines. Everything else reads `ComposeFile.project`. */
  readonly tree: Tree
  /** The variables of the stack, of the client and of the file `.env`, in this order of precedence. */
  readonly environment: Environment
  /** By their keys. */
  readonly stackVariables: Variables
  readonly shell: Environment
  readonly keptEnvFiles?: KeptEnvFiles | undefined
  /**
   * The lines of the files that give values to `${NAME}`, by their absolute paths: `.env`, and the env files of
   * `include`. A missing file has the lines that the cluster keeps.
   */
  readonly defaults: ReadonlyMap<string, readonly EnvLine[]>
  /** Reads the files again, with the variables at some paths as they were written. */
  readonly readTemplates: (at: (path: Path) => boolean) => TemplatedProject
  /** Present only for a delegated stack: the values that only its variables have caused. */
  readonly storedValues?: ReadonlySet<string>
  /** The files that were read. Later ones override earlier ones. */
  readonly origins: readonly Origin[]
  /** Warnings about the choice of files and variables. */
  readonly warnings: readonly string[]
}

export interface ComposeFile extends MergedFiles {
  readonly project: ComposeProject
}

export type Variables = Readonly<Record<string, string>>

export interface ComposeLoadOptions extends SearchOptions {
  /** The variables that the cluster keeps for the stack. Nothing overrides them. */
  readonly stackVariables?: Variables
  /** They stand in for the env files that are missing here. */
  readonly keptEnvFiles?: KeptEnvFiles | undefined
  /** Lets kept lines stand in for `envFiles` too. Otherwise a file that the user has named must exist. */
  readonly mayLackEnvFiles?: boolean
  /** The name of the stack, which is the default of `COMPOSE_PROJECT_NAME`. */
  readonly stack?: string
  /** Present if the stack is delegated, which limits what its variables may choose. */
  readonly delegation?: Delegation | undefined
}

/**
 * @param named the files to merge. If empty, the project's file is searched as Docker Compose does it
 * @throws invalid-argument `compose-file`
 */
export function loadComposeFiles(named: readonly string[], options: ComposeLoadOptions): ComposeFile {
  return parseMergedFiles(mergeComposeFiles(named, options))
}

/** @throws invalid-argument `compose-file` with the file and line of a malformed value */
export function parseMergedFiles(merged: MergedFiles): ComposeFile {
  return { ...merged, project: withLines(merged, () => parseProject(merged.tree)) }
}

/**
 * The first half of `loadComposeFiles`, for callers that leave variables unexpanded. `${PORT}:80` cannot be parsed.
 *
 * @throws invalid-argument `compose-file`
 */
export function mergeComposeFiles(named: readonly string[], options: ComposeLoadOptions): MergedFiles {
  const { files, notes } = named.length > 0 ? { files: named, notes: [] } : findComposeFiles(options)
  const { stackVariables = {}, keptEnvFiles } = options
  const directory = withMemory(options.directory)
  const { workingDir, envFiles } = locateProject(files, { ...options, directory })
  const defaults = new Map<string, readonly EnvLine[]>()
  const ownEnvFiles = envFiles.filter((path) => options.mayLackEnvFiles !== true || directory.read(path) !== undefined)
  const shell = withProjectName({ ...options, directory }, ownEnvFiles)
  const outer = { ...shell, ...toGeneralVariables(stackVariables) }
  const findKept = (path: string) => findKeptLines(keptEnvFiles?.Defaults, workingDir, path)
  const reading = { directory, defaults, findKept }
  const environment = withEnvFiles({ ...reading, environment: outer }, workingDir, options.envFiles && envFiles)
  // A variable of the stack names a directory of the nodes on purpose.
  const projectDir = Object.hasOwn(stackVariables, 'PWD') ? undefined : workingDir
  const storedValues = new Set<string>()
  const limits = { own: toOwnEnvironment({ ...options, directory, own: shell }, workingDir, ownEnvFiles), storedValues }
  const loading = { ...options, ...limits, ...reading, environment, workingDir, projectDir, depth: 0, ...startRun() }
  const { origins } = loading
  const whole = withoutDottedNames(loadTogether(files, loading))
  checkJobsStayApart(whole, origins)
  if (options.delegation) checkStoredProfiles(whole, loading)
  const hasTemplates = origins.some(({ document }) => document.templates.length > 0)
  const readTemplates: ComposeFile['readTemplates'] = (at) => {
    const keepsTemplate = (path: Path, text: string): boolean =>
      at(path) || options.keepsTemplate?.(path, text) === true
    if (!hasTemplates) return parseTemplates(whole)
    return parseTemplates(withoutDottedNames(loadTogether(files, { ...loading, ...startRun(), keepsTemplate })))
  }
  const warnings = [...notes, ...listUnsetWarnings(origins)]
  const merged = {
    directory: { ...directory, workingDir },
    tree: whole,
    environment,
    stackVariables,
    shell,
    keptEnvFiles,
    defaults,
    readTemplates,
    ...(options.delegation && { storedValues }),
    origins,
    warnings,
  }
  if (options.delegation) checkKeptLines(merged, listDefaultFiles(merged))
  return merged
}

/**
 * Returns the shell's variables, with `COMPOSE_PROJECT_NAME` unless the shell or `.env` sets it. As a variable of the
 * shell, it is recorded with the release.
 */
function withProjectName(
  { directory, environment, stack }: ComposeLoadOptions,
  envFiles: readonly string[],
): Environment {
  const lines = envFiles.flatMap((path) => parseEnvLines(readText(directory, path), path))
  if (stack === undefined || lines.some(({ Name }) => Name === 'COMPOSE_PROJECT_NAME')) return environment
  return { COMPOSE_PROJECT_NAME: stack, ...environment }
}

/** Reads each file once. It may be a pipe, or change meanwhile. */
export function withMemory(directory: ComposeDirectory): ComposeDirectory {
  const contents = new Map<string, Uint8Array | undefined>()
  const read = (path: string): Uint8Array | undefined => {
    if (!contents.has(path)) contents.set(path, directory.read(path))
    return contents.get(path)
  }
  return { ...directory, read }
}

/** Returns a project that a program has put together. It has no files and no variables. */
export function toComposeFile(project: ComposeProject): ComposeFile {
  const directory = { workingDir: '/', home: '/', read: () => undefined }
  return {
    directory,
    tree: {},
    project,
    environment: {},
    stackVariables: {},
    shell: {},
    defaults: new Map(),
    readTemplates: () => project,
    origins: [],
    warnings: [],
  }
}

function listUnsetWarnings(origins: readonly Origin[]): readonly string[] {
  const unset = new Map(listDocuments(origins).flatMap((document) => [...document.unset]))
  return [...unset].map(([name, where]) => `${where}: the variable ${name} is not set, and becomes empty`)
}

/**
 * Adds the variables of files to the environment, whose own variables take precedence.
 *
 * @param paths by default `.env` in `workingDir`, if it exists or is kept
 */
export function withEnvFiles(
  { directory, environment, defaults, findKept }: Pick<Loading, 'directory' | 'environment' | 'defaults' | 'findKept'>,
  workingDir: string,
  paths?: readonly string[],
): Environment {
  const exists = (path: string): boolean => directory.read(path) !== undefined
  const files = paths ?? [resolvePath(workingDir, '.env')].filter((path) => exists(path) || findKept?.(path))
  const fromFiles: Record<string, string> = {}
  const lookup = (name: string): string | undefined => valueOf(environment, name) ?? valueOf(fromFiles, name)
  for (const path of files) {
    const kept = exists(path) ? undefined : findKept?.(path)
    const lines = kept ?? parseEnvLines(readText(directory, path), path)
    defaults.set(path, lines)
    Object.assign(fromFiles, Object.fromEntries(expandLines(lines, lookup, {})))
  }
  return { ...fromFiles, ...environment }
}

/** As `withEnvFiles`, but without the variables and the kept files of a delegated stack. */
function toOwnEnvironment(
  { directory, own, delegation }: Pick<Loading, 'directory' | 'own' | 'delegation'>,
  workingDir: string,
  paths?: readonly string[],
): Environment {
  const read = () => withEnvFiles({ directory, environment: own, defaults: new Map() }, workingDir, paths)
  return (delegation && unlessRequired(read)) ?? own
}

/** What one pass over the files of a project collects. */
interface Run {
  readonly origins: Origin[]
  /** The files that `extends` has read, by the variables that they got and by their paths. */
  readonly bases: Map<Environment, Map<string, ServiceSource>>
  readonly documents: Allowance
  readonly size: Allowance
}

const startRun = (): Run => ({
  origins: [],
  bases: new Map(),
  documents: createDocumentLimit(),
  size: createSizeLimit(),
})

interface Loading extends ComposeLoadOptions, Run {
  readonly own: Environment
  /** Collects `ComposeFile.storedValues`. */
  readonly storedValues: Set<string>
  readonly workingDir: string
  /** The directory for which `$PWD` stands in a mount. */
  readonly projectDir: string | undefined
  readonly depth: number
  readonly defaults: Map<string, readonly EnvLine[]>
  /** Returns the lines that the cluster keeps for the env file at an absolute path. */
  readonly findKept?: (path: string) => readonly EnvLine[] | undefined
}

function read(file: string, loading: Loading): readonly ComposeDocument[] {
  const { workingDir, projectDir, delegation, storedValues } = loading
  const projectPath = projectDir && relative(workingDir, projectDir)
  const documents = readDocuments(file, { ...loading, projectPath }, loading.size)
  loading.documents.spend(documents.length)
  for (const document of documents) {
    for (const value of delegation ? checkStoredValues(document, loading, delegation) : []) storedValues.add(value)
  }
  return documents
}

/** Checks a part of a document before it is merged, because only the document knows its lines. */
function check(document: ComposeDocument, written: Tree, { keepsTemplate }: Loading): void {
  if (keepsTemplate === undefined) checkShape(written, document.where)
}

function checkServiceCount({ file }: ComposeDocument, whole: Tree): void {
  if (Object.keys(tree(whole['services'])).length > MAX_SERVICES)
    throw invalidArgument('compose-file', `${file}: a project can have at most ${MAX_SERVICES} services`)
}

/** `services: !reset` must not remove the jobs, so the paths apply to the sections as they were written. */
const withoutTagged = (file: Tree, { reset, override }: ComposeDocument): Tree =>
  withJobsAsServices(withoutPaths(withJobsApart(file), [...reset, ...override]))

/** Refuses a service that has become a job, by `extends` or by a job of its name in another file. It would stop. */
function checkJobsStayApart(whole: Tree, origins: readonly Origin[]): void {
  const merged = tree(whole['services'])
  for (const { document } of origins.filter(({ extended }) => extended === undefined)) {
    for (const [name, written] of Object.entries(tree(document.tree['services']))) {
      if (hasTriggers(written) || !hasTriggers(merged[withoutDots(name)])) continue
      const problem = `the service ${name} must neither extend a job nor have the name of one`
      throw invalidArgument('compose-file', `${document.where(['services', name])}: ${problem}`)
    }
  }
}

/** Merges the documents of these files, each together with all files that it refers to. */
function loadTogether(files: readonly string[], loading: Loading): Tree {
  if (loading.depth > MAX_DEPTH) throw invalidArgument('compose-file', `${files.join(', ')}: include cycle detected`)
  let merged: Tree = {}
  for (const document of files.flatMap((file) => read(file, loading))) {
    merged = mergeTrees(withoutTagged(merged, document), loadDocument(document, loading))
    checkServiceCount(document, merged)
  }
  return merged
}

/** A document may change or extend a service that it includes. */
function loadDocument(document: ComposeDocument, loading: Loading): Tree {
  check(document, document.written, loading)
  const { include, ...own } = document.tree
  const whole = mergeTrees(withoutTagged(loadIncludes(document.file, listed(include), loading), document), own)
  checkServiceCount(document, whole)
  const source = { documents: [document], services: tree(whole['services']), workingDir: loading.workingDir }
  const services = Object.keys(source.services).map(
    (name) => [name, withoutDuplicates(extended({ name, heir: name, source, loading, depth: 0 }))] as const,
  )
  loading.origins.push({ document, isNamed: loading.depth === 0 })
  return 'services' in whole ? { ...whole, services: Object.fromEntries(services) } : whole
}

// ---------------------------------------------------------------------------------------------- extends

/** The services among which `extends` chooses. */
interface ServiceSource {
  readonly documents: readonly ComposeDocument[]
  readonly services: Tree
  /** Where their relative paths start. */
  readonly workingDir: string
}

interface Extending {
  readonly name: string
  /** The service of the project that gets the result. */
  readonly heir: string
  readonly source: ServiceSource
  readonly loading: Loading
  readonly depth: number
}

/** Returns a service merged over the service that it extends. */
function extended({ name, heir, source, loading, depth }: Extending): unknown {
  const service = source.services[name]
  const document = source.documents.findLast((each) => hasService(each, name))
  if (document === undefined || !isRecord(service) || !('extends' in service)) return service
  const refuse = (problem: string): Error =>
    invalidArgument('compose-file', `${document.where(['services', name, 'extends'])}: services.${name}${problem}`)
  if (depth > MAX_DEPTH) throw refuse(': circular reference in extends')
  const { extends: reference, ...own } = service
  const base = isRecord(reference) ? reference : { service: reference }
  const otherName = parseText(base['service'])
  const otherFile = parseText(base['file'])
  if (otherName === undefined) throw refuse('.extends needs the name of a service')
  const directory = { ...loading.directory, workingDir: source.workingDir }
  const path = otherFile === undefined ? undefined : resolveFilePath(directory, otherFile)
  const other = path === undefined ? source : readBase(path, loading)
  if (!Object.hasOwn(other.services, otherName))
    throw refuse(`.extends: service "${otherName}" not found in ${path ?? document.file}`)
  const declaring = other.documents.filter((each) => hasService(each, otherName))
  // Like Compose, check only the service that is used. The rest of the file may be of any kind.
  for (const each of declaring) check(each, selectService(each, otherName), loading)
  const from = tree(extended({ name: otherName, heir, source: other, loading, depth: depth + 1 }))
  loading.size.spend(JSON.stringify(from).length)
  for (const each of declaring) loading.origins.push({ document: each, extended: { name: otherName, heir } })
  const inherited = path === undefined ? from : serviceFrom({ from: other.workingDir, to: source.workingDir }, from)
  const tagged = [...document.reset, ...document.override]
    .filter(([kind, key]) => (kind === 'services' || kind === 'jobs') && key === name)
    .map((each) => each.slice(2))
  return mergeTrees(withoutPaths(inherited, tagged), own)
}

const hasService = (document: ComposeDocument, name: string): boolean =>
  Object.hasOwn(tree(document.tree['services']), name)

/** Returns a file with only this service or job. */
function selectService({ written }: ComposeDocument, name: string): Tree {
  const section = Object.hasOwn(tree(written['jobs']), name) ? 'jobs' : 'services'
  return { [section]: { [name]: tree(written[section])[name] } }
}

/** Reads a file only once, however many services extend it. */
function readBase(path: string, loading: Loading): ServiceSource {
  const bases = getOrCreate(loading.bases, loading.environment, () => new Map())
  return getOrCreate(bases, path, () => {
    const workingDir = dirname(path)
    const documents = read(path, { ...loading, workingDir })
    const whole = documents.reduce<Tree>((merged, each) => mergeTrees(withoutTagged(merged, each), each.tree), {})
    return { documents, services: tree(whole['services']), workingDir }
  })
}

// ---------------------------------------------------------------------------------------------- include

const RESOURCES = ['services', 'networks', 'volumes', 'secrets', 'configs'] as const

/** Returns the objects of the included files. As in Compose, an earlier file overrides a later one. */
function loadIncludes(file: string, entries: readonly unknown[], loading: Loading): Tree {
  const sections = new Map<string, Map<string, unknown>>()
  for (const entry of entries) {
    const included = loadInclude(file, isRecord(entry) ? entry : { path: entry }, loading)
    for (const kind of RESOURCES.filter((each) => each in included)) {
      const section = getOrCreate(sections, kind, () => new Map())
      for (const [name, value] of Object.entries(tree(included[kind]))) {
        const earlier = section.get(name) ?? value
        // Two files may include the same third one, whose steps must not run twice.
        section.set(name, isSame(earlier, value) ? value : mergeTrees(tree(value), tree(earlier)))
      }
    }
  }
  return Object.fromEntries(sections.entries().map(([kind, section]) => [kind, Object.fromEntries(section)]))
}

function loadInclude(file: string, entry: Tree, loading: Loading): Tree {
  const resolve = (path: string): string =>
    resolveFilePath({ ...loading.directory, workingDir: loading.workingDir }, path)
  const paths = (parseList(entry['path']) ?? []).map(resolve)
  const [first] = paths
  if (first === undefined) throw invalidArgument('compose-file', `${file}: include needs a path`)
  const workingDir = resolve(parseText(entry['project_directory']) ?? dirname(first))
  const envFiles = parseList(entry['env_file'])?.map(resolve)
  const environment = withEnvFiles(loading, workingDir, envFiles)
  const own = toOwnEnvironment(loading, workingDir, envFiles)
  return treeFrom(
    { from: workingDir, to: loading.workingDir },
    loadTogether(paths, { ...loading, environment, own, workingDir, depth: loading.depth + 1 }),
  )
}

/** Describes how a release was made from variables. It leaves out each value that the release does not use. */
import type { ReleaseRequest } from '../../api-types/releases.ts'
import { DOT_ENV, selectUsed, toFileKey } from '../../api-types/stack-variables.ts'
import type {
  RecordedProject,
  RecordedSettings,
  ReleaseVariables,
  VariableFile,
  VariableSources,
} from '../../api-types/stack-variables.ts'
import type { ServiceSpec } from '../../api-types/swarm.ts'
import { listBuildSecrets } from '../build-options.ts'
import { toClusterName } from '../cluster-name.ts'
import type { Conversion } from '../conversion.ts'
import { listReferences, type EnvLine } from '../env-file.ts'
import { startsInHome } from '../files.ts'
import { formatPlace, listNames, listRequiredNames, valueOf } from '../interpolate.ts'
import type { ComposeFile, Variables } from '../load.ts'
import { nameOf } from '../names.ts'
import { listDocuments } from '../places.ts'
import { listContainers, type TemplatedProject } from '../schema.ts'
import { listReferredFiles } from '../sources.ts'
import { toFileName, type EnvFile, type EnvFiles } from './env-files.ts'
import { Expander, toGeneralVariables } from './expand.ts'
import {
  classifyUse,
  isTemplatePath,
  readLabelFiles,
  withIndirectNames,
  type Reference,
  type VariableUse,
} from './references.ts'
import { findTemplates, listEnvironmentLines, unlessInvalid } from './templates.ts'

interface Recording extends Pick<Conversion, 'stack' | 'file' | 'services'> {
  readonly envFiles: EnvFiles
  /** Says whether the file at an absolute path is not in git. */
  readonly isLocal: (path: string) => boolean
  /** The specs of the services, by their names in the file. */
  readonly specs: ReadonlyMap<string, ServiceSpec>
  readonly request: Pick<ReleaseRequest, 'Secrets' | 'Configs'>
}

export interface RecordedVariables {
  readonly record: ReleaseVariables
  /**
   * The used values of local files, by the keys under which the stack would give the same release without these files.
   */
  readonly localValues: Variables
}

/** @throws invalid-argument `compose-file` */
export function recordVariables(recording: Recording): RecordedVariables {
  const { file, envFiles, specs } = recording
  const references = listUsedReferences(recording)
  const sources = selectSources(
    recording,
    references.map(({ name }) => name),
  )
  const expander = new Expander(sources)
  const written = file.readTemplates(isTemplatePath)
  const select = (...uses: readonly VariableUse[]): Reference[] =>
    references.filter(({ path }) => uses.includes(classifyUse(file.project, path)))
  const Settings = select('setting').length > 0 ? recordSettings(recording, select('setting', 'structure')) : undefined
  const fixed = Settings ? select('fixed', 'structure') : select('fixed', 'structure', 'setting')
  const Services = [...specs].map(([key, spec]) =>
    findTemplates({
      written: written.services?.get(key) ?? {},
      spec,
      envFiles: envFiles.byService.get(key)?.map(({ name }) => name) ?? [],
      expander,
      onFixed: (at, names) =>
        void fixed.push(...names.map((name) => ({ name, path: ['services', key, ...at], hasDefault: true }))),
    }),
  )
  const Payloads = findPayloads(recording, written)
  const lines = [...Services.flatMap(listEnvironmentLines), ...Payloads.map(({ Content }) => Content)]
  const record = {
    Sources: selectSources(recording, [...lines.flatMap(listReferences), ...listKeptNames(recording, fixed)]),
    Services,
    Payloads,
    ...(Settings && { Settings }),
    InImages: listImageNames(file, references),
    Inactive: listInactive(recording),
    Fixed: toFixed(file, fixed, expander),
    Local: Object.fromEntries(
      listLocalLines([...sources.Defaults, ...sources.EnvFiles]).map(({ key, template }) => [key, template]),
    ),
    Filled: envFiles.usage.Mentioned.filter((name) => expander.lookup(name)),
    Empty: listEmpty(references, sources, expander),
  }
  return { record, localValues: listLocalValues(recording, sources, expander) }
}

/**
 * Leaves out references that only an unused secret or config, or a disabled service has. The build of such a service
 * may be the base of another, and another may extend it.
 */
function listUsedReferences({ file, envFiles, services }: Recording): readonly Reference[] {
  const used = new Set([...services.keys(), ...file.origins.flatMap(({ extended }) => extended?.name ?? [])])
  const containers = listContainers(services)
  const isOfUnusedPayload = ({ path: [kind, name, key] }: Reference): boolean => {
    if ((kind !== 'secrets' && kind !== 'configs') || key !== 'content') return false
    return !containers.some((container) => container[kind]?.some(({ source }) => source === name))
  }
  return envFiles.references
    .filter((reference) => !isOfUnusedPayload(reference))
    .filter(
      ({ path: [kind, name, key] }) =>
        kind !== 'services' || used.has(String(name)) || ['build', 'extends', 'profiles'].includes(String(key)),
    )
}

/**
 * Returns the variables of these uses that come from an env file, so that a client without the file can repeat the
 * release. A build's secret from this machine must not stay in the cluster.
 */
function listKeptNames({ file }: Recording, uses: readonly Reference[]): readonly string[] {
  const ofFiles = new Set(listDefaultLines(file).map(({ Name }) => Name))
  const secrets = new Set(listBuildSecrets(file).map(({ source }) => file.project.secrets.get(source)?.environment))
  return uses.map(({ name }) => name).filter((name) => ofFiles.has(name) && !secrets.has(name))
}

function listInactive({ stack, file, services }: Recording): readonly string[] {
  const keys = [...file.project.services.keys()].filter((key) => !services.has(key))
  return keys.map((key) => toClusterName(file, stack, key))
}

function listImageNames(file: ComposeFile, references: readonly Reference[]): readonly string[] {
  const names = references.filter(({ path }) => path.at(-1) === 'image').map(({ name }) => name)
  return [...withIndirectNames(names, listDefaultLines(file))]
}

/**
 * Returns undefined if one value for each name does not give the settings: included projects may have their own values.
 */
function recordSettings(recording: Recording, references: readonly Reference[]): RecordedSettings | undefined {
  const { file } = recording
  const Names = [...new Set(references.map(({ name }) => name))]
  const Mentioned = [...withIndirectNames(Names, [...file.defaults.values()].flat())]
  const Usage = { Mentioned, EnvFiles: {} }
  const Sources = { ...selectSources(recording, Names, []), Usage, Stack: selectUsed(Usage, file.stackVariables) }
  const expander = new Expander(Sources)
  const paths = new Set(references.map(({ path }) => path))
  const isReproduced = listDocuments(file.origins)
    .flatMap(({ templates }) => templates)
    .filter(({ path }) => paths.has(path))
    .every(({ text, value }) => unlessInvalid(() => expander.expandText('', text)) === value)
  if (!isReproduced || references.some((reference) => isOfNamedService(file, reference))) return undefined
  if (readsFromHome(file)) return undefined
  const required = references.filter(({ hasDefault }) => !hasDefault).map(({ name }) => name)
  return { Project: recordProject(recording), Names, Required: [...new Set(required)], Sources }
}

/** The record has no home directory, so its files would not find each other. */
function readsFromHome({ origins, project }: ComposeFile): boolean {
  const labelFiles = listContainers(project.services).flatMap((container) => container.label_file ?? [])
  return [...listDocuments(origins).flatMap(listReferredFiles), ...labelFiles].some(startsInHome)
}

/** Returns true for a service behind a profile that only a command has enabled. The recorded files would omit it. */
function isOfNamedService({ project }: ComposeFile, { path: [kind, name] }: Reference): boolean {
  return kind === 'services' && project.services.get(String(name))?.profiles?.length === 0
}

function recordProject({ file, services }: Recording): RecordedProject {
  const toName = (path: string | undefined): string => (path === undefined ? '-' : toFileName(file, path))
  const documents = listDocuments(file.origins).map(({ path, text }) => [path, text] as const)
  const labelFiles = [...services.values()].flatMap((service) => readLabelFiles(file, service))
  return {
    Folder: file.directory.workingDir,
    Named: file.origins
      .filter(({ isNamed, document }) => isNamed && document.index === 0)
      .map(({ document }) => toName(document.path)),
    Files: Object.fromEntries([...documents, ...labelFiles].map(([path, text]) => [toName(path), text])),
  }
}

/** Returns the lines of `.env` that neither the stack nor the shell replaces. */
function listDefaultLines({ defaults, shell, stackVariables }: ComposeFile): readonly EnvLine[] {
  const outer = { ...shell, ...toGeneralVariables(stackVariables) }
  return [...defaults.values()].flat().filter(({ Name }) => valueOf(outer, Name) === undefined)
}

/**
 * Returns the sources of these names, and of the env files. A line in git stays although the stack replaces it, for the
 * day when that ends.
 */
function selectSources(
  recording: Recording,
  requested: readonly string[],
  files = recording.envFiles.all,
): VariableSources {
  const { file, envFiles, isLocal } = recording
  const toFile = (path: string, lines: readonly EnvLine[]): VariableFile => ({
    Name: toFileName(file, path),
    State: isLocal(path) ? 'local' : 'tracked',
    Lines: lines.map(({ place: _place, ...line }) => line),
  })
  const EnvFiles = files.map((each): VariableFile =>
    each.exists || each.isKept
      ? toFile(each.path, listUsedLines(recording, each))
      : { Name: each.name, State: 'missing', Lines: [] },
  )
  const effective = new Set(listDefaultLines(file))
  const names = withIndirectNames(
    [...requested, ...EnvFiles.flatMap(({ Lines }) => Lines.flatMap(listReferences))],
    [...effective],
  )
  const Defaults = [...file.defaults].map(([path, lines]) =>
    toFile(
      path,
      lines.filter((line) => names.has(line.Name) && (effective.has(line) || !isLocal(path))),
    ),
  )
  const general = toGeneralVariables(file.stackVariables)
  const ofShell = [...names].flatMap((name) => {
    const value = valueOf(file.shell, name)
    return value === undefined || Object.hasOwn(general, name) ? [] : [[name, value] as const]
  })
  return {
    Usage: envFiles.usage,
    Stack: selectUsed(envFiles.usage, file.stackVariables),
    Shell: Object.fromEntries(ofShell),
    Defaults,
    EnvFiles,
  }
}

/** Leaves out the lines of a local file that the stack, `environment` or a later file replaces for every service. */
function listUsedLines({ envFiles, services, isLocal }: Recording, file: EnvFile): readonly EnvLine[] {
  if (!isLocal(file.path)) return file.lines
  const { stored } = envFiles.fill(file)
  // The client with the whole file has already chosen these, also by references that the kept lines no longer show.
  if (file.isKept) return file.lines.filter(({ Name }) => !stored.has(Name))
  const referenced = new Set(envFiles.all.flatMap(({ lines }) => lines.flatMap(listReferences)))
  const replacedByService = [...envFiles.byService].flatMap(([key, files]) => {
    const index = files.findLastIndex(({ name }) => name === file.name)
    if (index < 0) return []
    const later = files.slice(index + 1).flatMap(({ lines }) => lines.filter(({ Template }) => Template !== undefined))
    return new Set([...Object.keys(services.get(key)?.environment ?? {}), ...later.map(({ Name }) => Name)])
  })
  const isUsed = (name: string): boolean => referenced.has(name) || replacedByService.some((names) => !names.has(name))
  return file.lines.filter(({ Name }) => !stored.has(Name) && isUsed(Name))
}

function findPayloads({ stack, request }: Recording, written: TemplatedProject): ReleaseVariables['Payloads'] {
  return (['secret', 'config'] as const).flatMap((Kind) =>
    [...(written[`${Kind}s`] ?? [])].flatMap(([key, payload]): ReleaseVariables['Payloads'] => {
      const { name: Name } = nameOf(`${Kind}s`, key, payload, stack)
      const sent = Kind === 'secret' ? request.Secrets : request.Configs
      if (!sent.some((each) => each.Name === Name && each.Data !== undefined)) return []
      const Template = payload.content
      if (Template !== undefined)
        return listNames(Template).length > 0 ? [{ Kind, Name, Content: { Name, Template } }] : []
      const variable = payload.environment
      return variable === undefined ? [] : [{ Kind, Name, Content: { Name: variable } }]
    }),
  )
}

/** Names one place for each variable. */
function toFixed(file: ComposeFile, references: readonly Reference[], { lookup }: Expander): ReleaseVariables['Fixed'] {
  const lines = listDefaultLines(file)
  const general = toGeneralVariables(file.stackVariables)
  const places = new Map<string, string>()
  for (const { name, path } of references)
    for (const each of withIndirectNames([name], lines)) places.set(each, places.get(each) ?? formatPlace(path))
  return [...places].map(([Name, Place]) => {
    const Value = lookup(Name)
    return { Name, Place, IsStored: Object.hasOwn(general, Name), ...(Value !== undefined && { Value }) }
  })
}

function listEmpty(
  references: readonly Reference[],
  { Stack, Defaults, EnvFiles }: VariableSources,
  { lookup }: Expander,
): readonly string[] {
  const lines = [...Defaults, ...EnvFiles].flatMap(({ Lines }) => Lines)
  const inFiles = lines.flatMap(({ Template = '' }) => listRequiredNames(Template))
  const required = new Set([
    ...references.filter(({ hasDefault }) => !hasDefault).map(({ name }) => name),
    ...inFiles.filter((name) => lines.every(({ Name }) => Name !== name)),
  ])
  const general = toGeneralVariables(Stack)
  return [...required].filter((name) => !lookup(name) && !Object.hasOwn(general, name))
}

function listLocalLines(files: readonly VariableFile[]) {
  return files
    .filter(({ State }) => State === 'local')
    .flatMap(({ Name: file, Lines }) =>
      Lines.flatMap(({ Name: name, Template: template }) =>
        template === undefined ? [] : { file, name, template, key: toFileKey(file, name) },
      ),
    )
}

function listLocalValues(
  { envFiles }: Recording,
  { Defaults, EnvFiles }: VariableSources,
  { lookup }: Expander,
): Variables {
  const inOtherFiles = new Set(
    envFiles.all.flatMap(({ name, lines }) => (name === DOT_ENV ? [] : lines.map(({ Name }) => Name))),
  )
  const toKey = (file: string, name: string): string =>
    file === DOT_ENV && !inOtherFiles.has(name) ? name : toFileKey(file, name)
  const values = new Map<string, string>()
  for (const file of EnvFiles) {
    // A line may refer to variables from earlier files.
    const ofService =
      [...envFiles.byService.values()].find((files) => files.some(({ name }) => name === file.Name)) ?? []
    const merged = envFiles.merge(ofService.slice(0, ofService.findIndex(({ name }) => name === file.Name) + 1))
    for (const { name } of listLocalLines([file])) values.set(toKey(file.Name, name), merged.get(name) ?? '')
  }
  for (const { name } of listLocalLines(Defaults)) values.set(toKey(DOT_ENV, name), lookup(name) ?? '')
  return Object.fromEntries(values)
}

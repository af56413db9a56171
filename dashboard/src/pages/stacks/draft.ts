/** Turns what the user has entered into the request for a release, with the same code as `essaim stack deploy`. */
import type { ReleaseBuild, ReleaseContent, ReleaseService } from '../../../../src/shared/api-types/releases.ts'
import { DOT_ENV, type PendingSettings } from '../../../../src/shared/api-types/stack-variables.ts'
import { invalidArgument, messageOf } from '../../../../src/shared/base/errors.ts'
import { toClusterName } from '../../../../src/shared/compose/cluster-name.ts'
import { listNames, type Path } from '../../../../src/shared/compose/interpolate.ts'
import { loadComposeFiles, mergeComposeFiles } from '../../../../src/shared/compose/load.ts'
import type { ComposeFile, ComposeLoadOptions } from '../../../../src/shared/compose/load.ts'
import { listDocuments } from '../../../../src/shared/compose/places.ts'
import { isEnabled } from '../../../../src/shared/compose/profiles.ts'
import { toRelease, type ProjectRelease } from '../../../../src/shared/compose/release.ts'
import { toRunningStack } from '../../../../src/shared/compose/running.ts'
import { enableServices, selectServices } from '../../../../src/shared/compose/selection.ts'
import { listNamedSources } from '../../../../src/shared/compose/sources.ts'
import { isSame, tree } from '../../../../src/shared/compose/values.ts'
import { listDefaultFiles } from '../../../../src/shared/compose/variables/kept-files.ts'
import { toApplication } from '../../../../src/shared/compose/variables/settings.ts'
import { PULL } from '../../../../src/shared/releases/choices.ts'
import { api } from '../../api.ts'
import { loadBasis, type Basis } from './basis.ts'
import type { Proposal } from './review.tsx'

export const FILE_NAME = 'compose.yaml'
/** The browser does not tell where files come from, so they get a directory that no node has. */
const DIRECTORY = '/(browser)'

/** What the user has entered. */
export interface Draft {
  readonly name: string
  readonly text: string
  /** The files that the user has added, by name without a directory. */
  readonly files: ReadonlyMap<string, Uint8Array>
  readonly prunes: boolean
  readonly pulls: boolean
}

const NO_FILES: Draft['files'] = new Map()

const encode = (content: string): Uint8Array => new TextEncoder().encode(content)
const toFileName = (path: string): string => path.replace(/.*\//, '')

export function createDraft(name: string, { release }: Basis): Draft {
  return { name, text: release?.Sources[0]?.Text ?? '', files: NO_FILES, prunes: false, pulls: false }
}

function createReader({ text, files: added }: Draft, { release }: Basis): (path: string) => Uint8Array | undefined {
  const earlier = (release?.Sources.slice(1) ?? []).map(({ Name, Text }) => [toFileName(Name), encode(Text)] as const)
  const files = new Map([...earlier, ...added])
  const paths = new Map<string, string>()
  return (path) => {
    if (path === `${DIRECTORY}/${FILE_NAME}`) return encode(text)
    const fileName = toFileName(path)
    // Included projects look for a `.env` of their own.
    if (fileName === DOT_ENV && path !== `${DIRECTORY}/${DOT_ENV}`) return undefined
    // Otherwise two secrets would silently get the same content.
    if (files.has(fileName) && (paths.get(fileName) ?? path) !== path)
      throw refuse(`two files are named ${fileName}, and the browser does not tell their directories; rename one`)
    paths.set(fileName, path)
    return files.get(fileName)
  }
}

/** Returns the further files that were named with `-c`. */
export function listOverrides(release: ReleaseContent | undefined): readonly string[] {
  const [, ...further] = listNamedSources(release?.Sources ?? [])
  return further.map(({ Name }) => toFileName(Name))
}

const refuse = (message: string): Error => invalidArgument('compose-file', message)

/** Loads the draft with the values that the running release has got from its shell and its env files. */
function load(draft: Draft, basis: Basis): ComposeFile {
  const { values, release, delegation } = basis
  const named = [FILE_NAME, ...listOverrides(release)]
  const options = {
    directory: { workingDir: DIRECTORY, home: DIRECTORY, read: createReader(draft, basis) },
    environment: values?.Shell ?? {},
    stackVariables: basis.variables,
    keptEnvFiles: values?.Files,
    mayLackEnvFiles: true,
    stack: draft.name || 'stack',
  }
  return loadComposeFiles(named, { ...options, delegation, envFiles: findEnvFileFlags(named, options) })
}

/** Returns the files that `--env-file` has named. They come first, and the project would not read them by itself. */
function findEnvFileFlags(named: readonly string[], options: ComposeLoadOptions): readonly string[] | undefined {
  const recorded = options.keptEnvFiles?.Defaults.map(({ Name }) => Name) ?? []
  if (recorded.every((name) => name === DOT_ENV)) return undefined
  const keepsTemplate = ([section, , key]: Path): boolean => section !== 'include' && key !== 'extends'
  const read = listDefaultFiles(mergeComposeFiles(named, { ...options, keepsTemplate })).map(({ name }) => name)
  const flagged = recorded.slice(0, recorded.findLastIndex((name) => !read.includes(name)) + 1)
  return flagged.length > 0 ? flagged : undefined
}

/** Refuses a variable that would silently lose its value. It may be the password of the database. */
function requireValues({ origins, environment }: ComposeFile, { running, values }: Basis): void {
  if (running.specs.length === 0) return
  const lost = values?.Withheld.filter((name) => !Object.hasOwn(environment, name)) ?? []
  for (const { templates, unset, where } of listDocuments(origins)) {
    for (const { path, text } of templates) {
      const name = listNames(text).find((each) => lost.includes(each))
      if (name !== undefined)
        throw refuse(`${where(path)}: the running release has ${name} from a terminal; add the variable to the stack`)
    }
    for (const [name, place] of unset) throw refuse(`${place}: the variable ${name} is not set; add it to the stack`)
  }
}

/** Enables the services with profiles that the running release has deployed, and those that run and were edited. */
function withRunningProfiles(file: ComposeFile, { name: stack }: Draft, basis: Basis): ComposeFile {
  const toName = (key: string): string => toClusterName(file, stack, key)
  const running = listDisabled(file).filter((key) => basis.running.specs.some(({ Name }) => Name === toName(key)))
  const isEdited = (key: string): boolean => {
    const before = load(createDraft(stack, basis), basis)
    return !isSame(tree(before.tree['services'])[key], tree(file.tree['services'])[key])
  }
  const wasInactive = (key: string): boolean => basis.values?.Inactive.includes(toName(key)) === true
  return enableServices(
    file,
    running.filter((key) => !wasInactive(key) || isEdited(key)),
  )
}

const listDisabled = ({ project, environment }: ComposeFile): readonly string[] =>
  [...project.services].filter(([, service]) => !isEnabled(service, environment)).map(([key]) => key)

/** @throws EssaimError if the file is invalid, or would mean something else than in the project's directory */
function convert(draft: Draft, basis: Basis): ProjectRelease {
  const { running, release } = basis
  const stack = draft.name || 'stack'
  const file = withRunningProfiles(load(draft, basis), draft, basis)
  requireValues(file, basis)
  const whole = toRelease(file, {
    stack,
    running,
    keepsMissingFiles: running.specs.length > 0,
    namesKeptFiles: false,
    isLocal: () => true,
    findEarlierDockerfile: (name) => findEarlierBuild(release, name)?.Dockerfile,
  })
  const { request, warnings } = selectServices(whole, file, stack, { services: [], withDependencies: false })
  const Services = request.Services.map((service) => withEarlierFiles(service, release))
  const disabled = listDisabled(file)
  const ofProfiles = disabled.length > 0 ? [`Left out, because of their profiles: ${disabled.join(', ')}`] : []
  return { ...whole, request: { ...request, Services }, warnings: [...warnings, ...ofProfiles] }
}

function findEarlierBuild(release: ReleaseContent | undefined, name: string): ReleaseBuild | undefined {
  const bases = Object.values(release?.Inputs ?? {}).flatMap(({ Build }) => Build?.Bases ?? [])
  return bases.find(({ Name }) => Name === name) ?? release?.Inputs[name]?.Build
}

/** The browser has no directories, so builds and mounts get the project's files as the last release had them. */
function withEarlierFiles(service: ReleaseService, release: ReleaseContent | undefined): ReleaseService {
  const name = String(service.Spec['Name'])
  const earlier = release?.Inputs[name]
  const found = <T>(value: T | undefined): T => {
    if (value !== undefined) return value
    throw refuse(`${name} needs files of the project; deploy it from its directory with essaim stack deploy`)
  }
  const { Build, Shipped } = service
  const withUploads = ({ Paths: _paths, ...build }: ReleaseBuild, owner: string): ReleaseBuild => {
    const { Context, Paths, Dockerfile, Contexts } = found(findEarlierBuild(release, owner))
    const named = Object.entries(build.Contexts ?? {}).map(
      ([key, each]) => [key, 'Context' in each ? found(Contexts?.[key]) : each] as const,
    )
    return {
      ...build,
      Context,
      Dockerfile: build.Dockerfile || Dockerfile,
      ...(Paths && { Paths }),
      ...(build.Contexts && { Contexts: Object.fromEntries(named) }),
      ...(build.Bases && { Bases: build.Bases.map((base) => ({ ...withUploads(base, base.Name), Name: base.Name })) }),
    }
  }
  return {
    ...service,
    ...(Build && { Build: withUploads(Build, name) }),
    ...(Shipped && {
      Shipped: Shipped.map(({ Target }) => found(earlier?.Shipped?.find((each) => each.Target === Target))),
    }),
  }
}

export async function propose(draft: Draft): Promise<Proposal> {
  const basis = await loadBasis(draft.name)
  const { request, warnings, checks } = convert(draft, basis)
  return {
    request: {
      ...request,
      ...(basis.delegation && { LimitsVariables: true }),
      ...(basis.release && { InputsFrom: basis.release.Number }),
      DataChecks: checks,
      Prune: draft.prunes,
      KeepsImages: true,
      ...(draft.pulls && { Confirmed: [PULL] }),
    },
    warnings: warnings.map(withoutDirectory),
  }
}

export async function proposeSettings(stack: string, pending: PendingSettings): Promise<Proposal> {
  const specs = await api.call('GET /stacks/{name}', { params: { name: stack } })
  return toApplication(stack, pending, toRunningStack(specs))
}

const withoutDirectory = (text: string): string => text.replaceAll(`${DIRECTORY}/`, '')

export interface Mistake {
  readonly message: string
  /** From 1. Undefined if the mistake has no place in the file. */
  readonly line: number | undefined
}

/** Returns the first mistake of the draft. */
export function findMistake(draft: Draft, basis: Basis): Mistake | undefined {
  if (draft.text.trim() === '') return undefined
  try {
    convert(draft, basis)
    return undefined
  } catch (error) {
    const whole = withoutDirectory(messageOf(error)).replace(/\ncompose\.yaml:[^]*/, '')
    const [, line] = /^compose\.yaml:(\d+)/.exec(whole) ?? []
    const message = whole
      .replace(/^compose\.yaml(:\d+)?: /, '')
      .replace(/open (.*): no such file or directory/, 'the file $1 is missing; add it under “Files”')
    return { message, line: line ? Number(line) : undefined }
  }
}

/** Turns what the user has entered into the request for a release, with the same code as `essaim stack deploy`. */
import type {
  Release,
  ReleaseBuild,
  ReleaseContent,
  ReleaseService,
} from '../../../../src/shared/api-types/releases.ts'
import {
  DOT_ENV,
  type KeptEnvFiles,
  type PendingSettings,
  type StackVariablesBody,
} from '../../../../src/shared/api-types/stack-variables.ts'
import { invalidArgument, messageOf } from '../../../../src/shared/base/errors.ts'
import { loadComposeFiles } from '../../../../src/shared/compose/load.ts'
import { listDocuments } from '../../../../src/shared/compose/places.ts'
import { toRelease, type ProjectRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS, toRunningStack, type RunningStack } from '../../../../src/shared/compose/running.ts'
import { listNamedSources } from '../../../../src/shared/compose/sources.ts'
import { toDelegation, type Delegation } from '../../../../src/shared/compose/stored-values.ts'
import { toApplication } from '../../../../src/shared/compose/variables/settings.ts'
import { PULL } from '../../../../src/shared/releases/choices.ts'
import { api } from '../../api.ts'
import type { Proposal } from './review.tsx'

export const FILE_NAME = 'compose.yaml'
/** The browser does not tell where files come from, so they get a directory that no node has. */
const DIRECTORY = '/(browser)'

/** The stack's state in the cluster. It stands in for the project's directory. */
export interface Basis {
  readonly running: RunningStack
  readonly variables: StackVariablesBody['Variables']
  readonly keptEnvFiles?: KeptEnvFiles | undefined
  readonly delegation?: Delegation | undefined
  /** The newest release that has come from a file and is complete. Without one, the newest attempt. */
  readonly release: (ReleaseContent & Pick<Release, 'Number'>) | undefined
  /** Whether services were changed after that release, so that its file does not describe them. */
  readonly hasDrifted: boolean
}

export const NEW_STACK: Basis = { running: NOTHING_RUNS, variables: {}, release: undefined, hasDrifted: false }

export async function loadBasis(stack: string): Promise<Basis> {
  const params = { name: stack }
  const [specs, { Variables, Delegated }, releases] = await Promise.all([
    api.call('GET /stacks/{name}', { params }),
    api.call('GET /stacks/{name}/variables', { params }),
    api.call('GET /stacks/{name}/releases', { params }),
  ])
  const ofFiles = releases.filter(({ Origin }) => Origin !== 'services')
  const last = ofFiles.find(({ State }) => State === 'complete') ?? ofFiles[0]
  const release = last && {
    ...(await api.call('GET /stacks/{name}/releases/{number}/content', {
      params: { name: last.Stack, number: last.Number },
    })),
    Number: last.Number,
  }
  const hasDrifted = releases.some(({ Origin, Number }) => Origin === 'services' && Number > (last?.Number ?? Infinity))
  const delegation = Delegated === true ? toDelegation(specs.Specs) : undefined
  return {
    running: toRunningStack(specs),
    variables: Variables,
    keptEnvFiles: specs.KeptEnvFiles,
    delegation,
    release,
    hasDrifted,
  }
}

export interface Draft {
  readonly name: string
  readonly text: string
  /** In the format of a file `.env`. If it is blank, the stack keeps the values of its last `.env`. */
  readonly variables: string
  /** The files that the Compose file refers to, by name without a directory. */
  readonly files: ReadonlyMap<string, Uint8Array>
  readonly prunes: boolean
  readonly pulls: boolean
}

const encode = (content: string): Uint8Array => new TextEncoder().encode(content)

export function createDraft(name: string, { release }: Basis): Draft {
  const [first, ...others] = release?.Sources ?? []
  const files = new Map(others.map(({ Name, Text }) => [Name.replace(/.*\//, ''), encode(Text)]))
  return { name, text: first?.Text ?? '', variables: '', files, prunes: false, pulls: false }
}

function createReader(
  { text, variables, files }: Draft,
  keepsDotEnv: boolean,
): (path: string) => Uint8Array | undefined {
  const paths = new Map<string, string>()
  return (path) => {
    if (path === `${DIRECTORY}/${FILE_NAME}`) return encode(text)
    if (path === `${DIRECTORY}/.env`) return keepsDotEnv ? undefined : encode(variables)
    const fileName = path.replace(/.*\//, '')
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
  return further.map(({ Name }) => Name.replace(/.*\//, ''))
}

const refuse = (message: string): Error => invalidArgument('compose-file', message)

/** @throws EssaimError if the file is invalid, or would mean something else than in the project's directory */
function convert(draft: Draft, { running, variables, keptEnvFiles, delegation, release }: Basis): ProjectRelease {
  const stack = draft.name || 'stack'
  const keepsDotEnv =
    draft.variables.trim() === '' && keptEnvFiles?.Defaults.some(({ Name }) => Name === DOT_ENV) === true
  const directory = { workingDir: DIRECTORY, home: DIRECTORY, read: createReader(draft, keepsDotEnv) }
  const file = loadComposeFiles([FILE_NAME, ...listOverrides(release)], {
    directory,
    environment: {},
    stackVariables: variables,
    keptEnvFiles,
    delegation,
    stack,
  })
  const unset = listDocuments(file.origins).flatMap((document) => [...document.unset])
  // In the project's directory, `.env` may have given it the password of the database.
  for (const [name, place] of running.specs.length > 0 ? unset : [])
    throw refuse(`${place}: the variable ${name} is not set; add it under “Variables”, or with essaim stack env set`)
  const result = toRelease(file, {
    stack,
    running,
    keepsMissingFiles: running.specs.length > 0,
    isLocal: () => true,
    findEarlierDockerfile: (name) => findEarlierBuild(release, name)?.Dockerfile,
  })
  const Services = result.request.Services.map((service) => withEarlierFiles(service, release))
  return { ...result, request: { ...result.request, Services } }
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

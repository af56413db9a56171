/**
 * Turns a project into the request for a release. A file has the same meaning as in Docker Compose, or it is refused
 * with the line and a suggested fix (docs/reference/compose.md).
 *
 * Each step rewrites keys that only Compose understands to keys that Swarm has. `stack.ts` converts the result.
 */
import type {
  DataCheck,
  ReleaseBuild,
  ReleaseFile,
  ReleaseQuestion,
  ReleaseRequest,
  ReleaseService,
  UntrackedSources,
} from '../api-types/releases.ts'
import type { UntrackedChoice } from '../api-types/seeds.ts'
import { DOT_ENV } from '../api-types/stack-variables.ts'
import type { ServiceSpec } from '../api-types/swarm.ts'
import { EssaimError, invalidArgument } from '../base/errors.ts'
import { findImage, toPullPolicy, withHistoryWarning, type ServiceImage } from './builds.ts'
import type { Upload } from './build-contexts.ts'
import { listBuildSecrets } from './build-options.ts'
import type { Conversion, UntrackedFiles } from './conversion.ts'
import { ENV_CHOICES_LABEL } from './env-file-names.ts'
import { resolveFilePath } from './files.ts'
import { valueOf } from './interpolate.ts'
import type { ComposeFile } from './load.ts'
import { IMAGE_LABEL, type StackFile } from './names.ts'
import { NETWORK_REWRITES, toClusterNetworks } from './networks.ts'
import { locate } from './places.ts'
import { toSteps } from './pre-start.ts'
import { listCreatedHostPaths } from './project-mounts.ts'
import { ProjectPaths, type ServicePaths } from './project-paths.ts'
import { createComparison } from './remarks.ts'
import { applyRewrites, SERVICE_REWRITES } from './rewrites.ts'
import { routes, warnOfOwnProxy } from './routes.ts'
import { listUsedSecrets, toRunningService, type RunningService, type RunningStack } from './running.ts'
import { listContainers, type ComposePayload, type ComposeProject, type ComposeService } from './schema.ts'
import { listSources } from './sources.ts'
import { PATCH_KEY, withPatch } from './spec-patch.ts'
import { selectEnabled } from './profiles.ts'
import { toStack, type Stack } from './stack.ts'
import { checkService } from './unsupported.ts'
import { checkStoredMounts, describeUntracked } from './untracked-sources.ts'
import { given, isSame, type Tree } from './values.ts'
import { EnvFiles } from './variables/env-files.ts'
import { wasTracked } from './variables/kept-files.ts'
import { wasMentioned } from './variables/mentioned.ts'
import { listOverrideEffects } from './variables/overridden.ts'
import { recordVariables, type RecordedVariables } from './variables/record.ts'
import { checkVolumes } from './volume-checks.ts'
import { assessEffects, describeEffect, toApiQuestion } from '../risks/index.ts'
import { quoteWord } from '../syntax/shell.ts'

export type { Upload }

export interface UntrackedChoices {
  /** By the absolute path of a directory. They replace those that the cluster has stored. */
  readonly byPath: ReadonlyMap<string, UntrackedChoice>
  /** The same for all other directories. */
  readonly otherwise?: UntrackedChoice | undefined
  /** Is called for each other directory that needs a choice. Without one, the project is refused. */
  readonly ask?: (question: UntrackedFiles) => UntrackedChoice | undefined
}

export interface ReleaseInput {
  readonly stack: string
  readonly running: RunningStack
  /** A preview gets no questions, because its data is disposable. */
  readonly isPreview?: boolean
  /**
   * For a caller that has only the Compose file of a running stack. A secret or config whose file is missing gets no
   * `Data`. Builds, and the paths that the stack has got from its project, are listed for the caller to fill in.
   */
  readonly keepsMissingFiles?: boolean
  /** Default: true. A caller without the project's directory lacks all env files, which is no news. */
  readonly namesKeptFiles?: boolean
  /** With `keepsMissingFiles`: returns the Dockerfile with which a service, such as `shop_web`, was last built. */
  readonly findEarlierDockerfile?: Conversion['findEarlierDockerfile']
  /** Says whether the env file, secret or config at an absolute path is not in git. By default, all are in git. */
  readonly isLocal?: (path: string) => boolean
  /** See `Conversion`. By default, git tracks all files. */
  readonly isTracked?: Conversion['isTracked']
  readonly findRepository?: Conversion['findRepository']
  readonly untracked?: UntrackedChoices
  /** How `essaim stack env set` names the variables, such as `--previews shop`. Default: the stack. */
  readonly variablesOf?: string
}

export interface ProjectRelease extends Pick<RecordedVariables, 'localValues'> {
  /** Its `Context` fields hold the `id` of an upload. */
  readonly request: ReleaseRequest
  readonly uploads: readonly Upload[]
  readonly warnings: readonly string[]
  /** Warnings that earlier releases have shown. They may still explain why an edit changes nothing. */
  readonly reminders: readonly string[]
  /** For the request's `DataChecks`. Only data that the stack does not use yet has one. */
  readonly checks: readonly DataCheck[]
  /** For the request's `Project`. */
  readonly untracked: UntrackedSources
}

/** @throws invalid-argument `compose-file`, with a line `file:line: text` for each reason */
export function toRelease(file: ComposeFile, input: ReleaseInput): ProjectRelease {
  const findings: Findings = {
    refusals: new Set(),
    warnings: new Set(file.warnings),
    paths: new Map(),
    questions: [],
    checks: new Map(),
  }
  const conversion = createConversion(file, input, findings)
  try {
    const { request, uploads, warnings, reminders, localValues, untracked } = convert(conversion, input)
    const notes = [...findings.paths].map(([text, paths]) => `${text}: ${[...paths].join(', ')}`)
    if (findings.refusals.size === 0)
      return {
        request: findings.questions.length > 0 ? { ...request, Questions: findings.questions } : request,
        uploads,
        localValues,
        untracked,
        reminders,
        warnings: [...new Set([...findings.warnings, ...notes, ...warnings])],
        checks: [...findings.checks.values()],
      }
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    const { place, envFile } = error.facts
    const text = error.message + (typeof envFile === 'string' ? adviseToStore(input, envFile) : '')
    findings.refusals.add(typeof place === 'string' ? `${locate(file, place)}: ${text}` : text)
  }
  throw invalidArgument('compose-file', [...findings.refusals].join('\n'))
}

function adviseToStore({ stack, variablesOf = stack }: ReleaseInput, envFile: string): string {
  const scope = envFile === DOT_ENV ? '' : ` --for ${quoteWord(envFile)}`
  return `; keep its variables in the cluster, with "essaim stack env set ${variablesOf}${scope} NAME=value"`
}

/** Replaces the id of each upload by the digest that the cluster knows it by. */
export function withContexts(request: ReleaseRequest, digestOf: (id: string) => string): ReleaseRequest {
  const filled = <T extends { readonly Context: string }>(each: T): T => ({ ...each, Context: digestOf(each.Context) })
  const fillBuild = <T extends ReleaseBuild>(build: T): T => {
    const named = Object.entries(build.Contexts ?? {}).map(
      ([name, each]) => [name, 'Context' in each ? filled(each) : each] as const,
    )
    return {
      ...filled(build),
      ...(build.Contexts && { Contexts: Object.fromEntries(named) }),
      ...(build.Bases && { Bases: build.Bases.map(fillBuild) }),
    }
  }
  const Services = request.Services.map((service) => ({
    ...service,
    ...(service.Build && { Build: fillBuild(service.Build) }),
    ...(service.Shipped && { Shipped: service.Shipped.map(filled) }),
  }))
  return { ...request, Services }
}

interface Findings {
  readonly refusals: Set<string>
  readonly warnings: Set<string>
  /** By the text that describes them. */
  readonly paths: Map<string, ReadonlySet<string>>
  readonly questions: ReleaseQuestion[]
  /** By their names. */
  readonly checks: Map<string, DataCheck>
}

function createConversion(
  file: ComposeFile,
  input: ReleaseInput,
  { refusals, warnings, paths, questions, checks }: Findings,
): Conversion {
  const { stack, running, keepsMissingFiles = false } = input
  const current = running.specs.map((spec) => toRunningService(spec, running))
  const keyOf = (name: string): string => {
    const renamed = [...file.project.services].find(([, service]) => service[PATCH_KEY]?.['Name'] === name)
    return renamed?.[0] ?? name.slice(stack.length + 1)
  }
  const sentence = (place: string, text: string): string => `${locate(file, place)}: ${place}: ${text}`
  const runningByKey = new Map(current.map((service) => [keyOf(service.name), service]))
  const services = selectEnabled(file.project, file.environment)
  // Without its profile, a service has got no remarks.
  const newPlaces = [...services.keys()].filter((key) => !runningByKey.has(key)).map((key) => `services.${key}.`)
  const { sources = [] } = running
  const compare = createComparison(file, sources)
  const isNew: Conversion['isNew'] = (place, hasSameEffect = false) => {
    if (sources.length === 0 || newPlaces.some((prefix) => `${place}.`.startsWith(prefix))) return true
    const comparison = compare(place)
    return comparison === 'same-template' ? !hasSameEffect : comparison === 'different'
  }
  return {
    stack,
    file,
    keepsMissingFiles,
    services,
    running: runningByKey,
    earlier: running.earlierSpecs.map((spec) => toRunningService(spec, running)),
    volumes: running.volumes,
    filledVolumes: running.filledVolumes,
    isTracked: input.isTracked ?? (() => true),
    findRepository: input.findRepository ?? (() => undefined),
    untracked: {
      otherwise: input.untracked?.otherwise,
      findNamed: (path) => input.untracked?.byPath.get(path),
      ask: (question) => input.untracked?.ask?.(question),
    },
    wholeContexts: running.wholeContexts,
    findEarlierDockerfile: input.findEarlierDockerfile ?? (() => undefined),
    refuse: (place, text) => void refusals.add(sentence(place, text)),
    isNew,
    warn(place, text, hasSameEffect) {
      if (isNew(place, hasSameEffect)) warnings.add(sentence(place, text))
    },
    notePath: (text, path) => void paths.set(text, new Set(paths.get(text)).add(path)),
    check: (place, Kind, Name) => void checks.set(Name, { Kind, Name, Place: `${locate(file, place)}: ${place}` }),
    report(effect, place) {
      const assessment = assessEffects([effect])
      for (const text of assessment.warnings) warnings.add(place === undefined ? text : sentence(place, text))
      if (input.isPreview === true) return
      const unasked = assessment.questions.filter(({ Text }) => questions.every((each) => each.Text !== Text))
      questions.push(...unasked.map(toApiQuestion))
    },
  }
}

/** A service after all rewrites. */
interface Prepared extends ServiceImage, ServicePaths {
  readonly name: string
  readonly service: ComposeService
  readonly steps: readonly (readonly [string, ComposeService])[]
}

function prepare(conversion: Conversion, projectPaths: ProjectPaths, name: string, written: ComposeService): Prepared {
  checkService(conversion, name, written)
  checkVolumes(conversion, name, written)
  const image = findImage(conversion, name, written)
  const paths = projectPaths.toServicePaths(name)
  const rewritten = applyRewrites([...SERVICE_REWRITES, ...NETWORK_REWRITES, routes], conversion, name, written)
  const service = { ...rewritten, image: image.image, volumes: paths.volumes }
  const steps = toSteps(conversion, { name, written, service })
  for (const [step] of steps)
    if (conversion.services.has(step))
      conversion.refuse(`services.${step}`, `a step of ${name} has this name; rename it`)
  return { ...image, ...paths, name, service, steps }
}

/** Returns the project with only such keys as Swarm has, and with the services and volumes that rewrites have added. */
function toSwarmProject(conversion: Conversion, prepared: readonly Prepared[], running: RunningStack): ComposeProject {
  const { project } = conversion.file
  const rewritten = prepared.flatMap(({ name, service, steps }) => [[name, service] as const, ...steps])
  const newVolumes = prepared.flatMap((each) => each.newVolumes).map((key) => [key, {}] as const)
  return {
    ...project,
    services: new Map([...project.services, ...rewritten]),
    secrets: selectPayloads(conversion, 'secrets'),
    configs: selectPayloads(conversion, 'configs'),
    networks: toClusterNetworks(conversion, running.networks),
    volumes: new Map([...newVolumes, ...project.volumes]),
  }
}

function convert(
  conversion: Conversion,
  { running, variablesOf = conversion.stack, untracked, isLocal = () => false, namesKeptFiles = true }: ReleaseInput,
): Omit<ProjectRelease, 'checks'> {
  const { file, services, stack: namespace, keepsMissingFiles } = conversion
  if (services.size === 0) conversion.refuse('services', 'the project has no service, or none without a profile')
  const projectPaths = new ProjectPaths(conversion)
  projectPaths.checkChoices([...(untracked?.byPath.keys() ?? [])])
  const prepared = [...services].map(([name, service]) => prepare(conversion, projectPaths, name, service))
  warnOfOwnProxy(conversion, prepared)
  const project = toSwarmProject(conversion, prepared, running)
  const readers = new Map([...services, ...listStepsWithEnvFiles(prepared)])
  const envFiles = new EnvFiles(file, readers, { usage: running.variableUsage, running: conversion.running })
  // Secrets are rarely in git, so colleagues and CI jobs lack their files.
  // A removed stack keeps them for its volumes.
  const isRemoved = running.specs.length === 0 && running.volumes.length > 0
  const keptSecrets = listUsedSecrets(isRemoved ? conversion.earlier : conversion.running.values())
  const stack = toStack(
    { ...file, project },
    { namespace, keepsMissingFiles, keptSecrets, envFiles, isNew: conversion.isNew },
  )
  checkCycles(conversion, stack)
  const uploads = prepared.flatMap(({ uploads: ofBuild = [], shipped }) => [
    ...ofBuild,
    ...shipped.map(([, each]) => each),
  ])
  checkStoredMounts(conversion, uploads)
  const sorted = prepared.toSorted((a, b) => (a.name < b.name ? -1 : 1))
  const specsByName = new Map(stack.services.map((spec) => [spec.Name, spec]))
  const converted = sorted.map((each) => [each.name, toService(conversion, stack, specsByName, each)] as const)
  const request = {
    Services: converted.map(([, service]) => service),
    Networks: stack.networks.map(({ name, external, request }) => ({
      Name: name,
      External: external,
      Request: { ...request },
    })),
    Secrets: stack.secrets.map(toFile),
    Configs: stack.configs.map(toFile),
    Sources: listSources(conversion),
  }
  const specs = new Map(converted.map(([name, { Spec }]) => [name, Spec]))
  const isUntracked = (path: string): boolean => {
    const kept = envFiles.kept.find((each) => each.path === path)
    return kept === undefined ? isLocal(path) : !wasTracked(file.keptEnvFiles, kept.name)
  }
  const { record, localValues } = recordVariables({ ...conversion, envFiles, isLocal: isUntracked, specs, request })
  if (!keepsMissingFiles) reportKeptSecrets(conversion, stack)
  const overrides = listOverrideEffects({ file, envFiles, isLocal }, variablesOf)
  const { mentioned = [], news = [] } = Object.groupBy(
    [...envFiles.listEffects(variablesOf), ...overrides].filter(
      ({ kind }) => namesKeptFiles || kind !== 'kept-env-file',
    ),
    (effect) => (wasMentioned(effect, running.variableUsage, file.keptEnvFiles) ? 'mentioned' : 'news'),
  )
  for (const effect of news) conversion.report(effect)
  const distinctUploads = [...new Map(uploads.map((each) => [each.id, each])).values()]
  const hostPaths = listCreatedHostPaths(conversion)
  return {
    request: { ...request, Variables: record, ...(hostPaths.length > 0 && { NewHostDirectories: hostPaths }) },
    localValues,
    untracked: describeUntracked(conversion, isLocal),
    uploads: distinctUploads.map((upload) => withHistoryWarning(conversion, upload, prepared)),
    warnings: stack.warnings,
    reminders: mentioned.filter(({ kind }) => kind !== 'unused-variables').map(describeEffect),
  }
}

/** The stack's variables also apply to an env file that only a step reads. */
function listStepsWithEnvFiles(prepared: readonly Prepared[]): Prepared['steps'] {
  return prepared.flatMap(({ service, steps }) => steps.filter(([, step]) => !isSame(step.env_file, service.env_file)))
}

function checkCycles({ stack: namespace, refuse }: Conversion, { dependencies }: Stack): void {
  const seen = new Set<string>()
  const visit = (name: string, path: readonly string[]): void => {
    if (path.includes(name)) {
      const cycle = [...path.slice(path.indexOf(name)), name].join(' -> ')
      refuse(`services.${name.slice(namespace.length + 1)}.depends_on`, `dependency cycle detected: ${cycle}`)
    }
    if (seen.has(name)) return
    seen.add(name)
    for (const { service } of dependencies.get(name) ?? []) visit(service, [...path, name])
  }
  for (const name of dependencies.keys()) visit(name, [])
}

/**
 * Returns the secrets or configs that the enabled services use. Any other stays on the client, as in Compose. It may be
 * meant for a build or for development, and the stack's deployers could mount it.
 */
function selectPayloads(
  { file, services, warn }: Conversion,
  kind: 'secrets' | 'configs',
): ReadonlyMap<string, ComposePayload> {
  const ofBuilds = kind === 'secrets' ? listBuildSecrets(file).map(({ source }) => source) : []
  const mentioned = [...listUsedKeys(file.project.services, kind), ...ofBuilds]
  const command = kind === 'secrets' ? 'essaim secret create' : 'essaim config create'
  for (const [key, payload] of file.project[kind]) {
    if (mentioned.includes(key) || lacksContent(file, payload)) continue
    warn(`${kind}.${key}`, `is not sent, because no service uses it; for another stack, use "${command}"`)
  }
  const used = listUsedKeys(services, kind)
  return new Map([...file.project[kind]].filter(([key]) => used.includes(key)))
}

const listUsedKeys = (services: Conversion['services'], kind: 'secrets' | 'configs'): readonly string[] =>
  listContainers(services)
    .flatMap((container) => container[kind] ?? [])
    .map(({ source }) => source)

export function lacksContent({ directory, environment }: ComposeFile, payload: ComposePayload): boolean {
  if (payload.file !== undefined) return directory.read(resolveFilePath(directory, payload.file)) === undefined
  if (payload.external) return true
  return payload.environment !== undefined && valueOf(environment, payload.environment) === undefined
}

/** A file that names the very image that runs, as an export does, keeps the name under which that was deployed. */
function withImageLabel(current: RunningService | undefined, spec: Tree, image = ''): Tree {
  if (current?.container.Image !== image || !image.includes('@')) return spec
  return withPatch(spec, { Labels: { [IMAGE_LABEL]: current.labels[IMAGE_LABEL] ?? null } })
}

function withEnvChoices(spec: Tree, { envChoices }: ServicePaths): Tree {
  if (envChoices.length === 0) return spec
  return withPatch(spec, { Labels: { [ENV_CHOICES_LABEL]: [...new Set(envChoices)].join(',') } })
}

function toService(
  conversion: Conversion,
  stack: Stack,
  specsByName: ReadonlyMap<string | undefined, ServiceSpec>,
  prepared: Prepared,
): ReleaseService {
  const { name, service, steps, build, shipped } = prepared
  const namespace = conversion.stack
  const specOf = (key: string): ServiceSpec => {
    const spec = specsByName.get(`${namespace}_${key}`)
    if (spec === undefined) throw new Error(`the service ${key} was prepared, but not converted`)
    return spec
  }
  const dependencies = stack.dependencies.get(`${namespace}_${name}`)
  const spec = withEnvChoices(withPatch(specOf(name), service[PATCH_KEY]), prepared)
  return {
    Spec: withImageLabel(conversion.running.get(name), spec, service.image),
    ...(dependencies && {
      DependsOn: dependencies.map((each) => ({
        Service: each.service,
        Condition: each.condition,
        Required: each.required,
        ...(each.restart && { Restart: true }),
      })),
    }),
    ...(steps.length > 0 && { PreStart: steps.map(([step]) => ({ ...specOf(step) })) }),
    ...(build ? { Build: build } : toPullPolicy(service)),
    ...(service.restart === 'no' && { MayExit: true }),
    ...(service.restart === 'unless-stopped' && !service.deploy?.restart_policy && { RestartsUnlessStopped: true }),
    ...(service.deploy?.restart_policy !== undefined && { HasRestartPolicy: true }),
    ...(service.deploy?.replicas !== undefined && { HasReplicas: true }),
    ...(service.container_name && { ContainerName: service.container_name }),
    ...(shipped.length > 0 && { Shipped: shipped.map(([path]) => path) }),
  }
}

function reportKeptSecrets({ report }: Conversion, { secrets }: Stack): void {
  const kept = secrets.filter(({ external, data }) => !external && data === undefined)
  for (const { name } of kept) report({ kind: 'kept-secret', secret: name })
}

function toFile({ name, external, labels, data, templating, driver }: StackFile): ReleaseFile {
  return given({
    Name: name,
    External: external,
    Labels: labels,
    Data: data,
    Templating: templating,
    Driver: driver && { ...driver },
  })
}

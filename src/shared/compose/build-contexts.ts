/** Finds what a service's build reads: which files of its contexts, and which other builds of the project. */
import type {
  BaseBuild,
  BuildOptions,
  AdditionalContext,
  ReleaseBuild,
  UploadedContext,
} from '../api-types/releases.ts'
import type { SeedManifest } from '../api-types/seeds.ts'
import { resolvePath } from '../base/clean-path.ts'
import { EssaimError } from '../base/errors.ts'
import { listBuildInputs, MAIN_CONTEXT, toContextName, type BuildInputs } from '../dockerfile/index.ts'
import { repositoryOf } from '../syntax/image-reference.ts'
import { listBuildSecretFiles, readBuildSection, type BuildSection } from './build-options.ts'
import type { Conversion } from './conversion.ts'
import { errorAt } from './errors.ts'
import { basename, isRemote, readText, resolveFilePath } from './files.ts'
import type { ComposeFile } from './load.ts'
import { listSecretFiles } from './private-files.ts'
import type { ComposeService } from './schema.ts'
import { ANY_VALUE, refuseStoredValue } from './stored-values.ts'
import { parseText } from './values.ts'
import { PATCH_KEY } from './spec-patch.ts'
import { listEnvPaths } from './variables/env-files.ts'
import { indexBy, getOrCreate } from './maps.ts'

/** Files that the client sends to the cluster before the release. */
export interface Upload {
  /** Stands in the request's `Context` fields until `withContexts` replaces it by the digest. */
  readonly id: string
  /** An absolute path. For a file, the tree has only this file, under its own name. */
  readonly path: string
  /** A `seed` and a `copy` are parts of a directory that a volume gets. */
  readonly kind: 'context' | 'directory' | 'file' | 'seed' | 'copy'
  /** For those: the relative paths of their files, links and empty directories. */
  readonly only?: readonly string[]
  /** Only for a `seed`. */
  readonly manifest?: SeedManifest
  /** The text of the `.dockerignore` that applies. Empty for a tree that is not a build context. */
  readonly ignore: string
  /** Only for a `context`: the absolute paths of that file, which may be missing, and of the project's env files. */
  readonly context?: { readonly ignoreFile: string; readonly envFiles: readonly string[] }
  /** The absolute paths of private files, which are left out. */
  readonly without?: readonly string[]
  /** The same for files that are sent empty, because they are mount points in a read-only directory. */
  readonly emptied?: readonly string[]
  /** The paths and patterns that the Dockerfile reads. Absent if it may read any file. */
  readonly paths?: readonly string[]
  /** The Dockerfile has `COPY . .` or the like. */
  readonly isCopiedWhole?: boolean
  /** Says that the build copies `.git`. Show it unless `StackSpecs.Uploads` has this upload's digest. */
  readonly warning?: string
}

/** The cluster chooses the platform later, and a Dockerfile may choose its stages by it. */
const PLATFORMS = ['linux/amd64', 'linux/arm64']
const SERVICE_PREFIX = 'service:'
const IMAGE_PREFIX = 'docker-image://'
/** `COPY . .` and `ADD --chown=app ./ /app`, but not from another stage. */
const COPIES_ALL = /^[ \t]*(?:COPY|ADD)[ \t]+(?:--(?!from=|exclude=)\S+[ \t]+)*(?:\[ *")?(?:\.\/?|\*)["\s]/im

/** A context as the Compose file has it: a directory, or already the form that the request needs. */
type WrittenContext = { readonly directory: string } | AdditionalContext

/**
 * Returns the build that gives a service its image, and the files to upload for it.
 *
 * @param builder the service that has the `build` section
 * @throws invalid-argument `compose-file`
 */
export function toBuild(
  conversion: Conversion,
  service: string,
  builder: string,
): { readonly build: ReleaseBuild; readonly uploads: readonly Upload[] } {
  const graph = new BuildGraph(conversion, service)
  const build = graph.convert(builder, [])
  return { build: { ...build, ...(graph.bases.length > 0 && { Bases: graph.bases }) }, uploads: graph.uploads }
}

class BuildGraph {
  /** Each comes after those that it needs. */
  readonly bases: BaseBuild[] = []
  readonly uploads: Upload[] = []
  readonly #conversion: Conversion
  readonly #service: string
  /** Includes services with a profile. The service for a base image often has a profile, so that it does not run. */
  readonly #services: ReadonlyMap<string, ComposeService>

  constructor(conversion: Conversion, service: string) {
    this.#conversion = conversion
    this.#service = service
    this.#services = conversion.file.project.services
  }

  /** @param waiting the services whose builds need this one */
  convert(name: string, waiting: readonly string[]): BuildOptions {
    const chain = [...waiting, name]
    if (waiting.includes(name))
      throw refusal(`services.${name}.build`, `the builds need each other: ${chain.join(' -> ')}`)
    const service = this.#services.get(name) ?? {}
    const path = resolveFilePath(this.#conversion.file.directory, contextOf(service))
    const owner = waiting.length === 0 ? this.#service : name
    const earlierDockerfile = this.#conversion.findEarlierDockerfile(`${this.#conversion.stack}_${owner}`) ?? ''
    const { options, ignoreFile } = readBuildSection(this.#conversion, name, service, { path, earlierDockerfile })
    const written = service.build?.additional_contexts ?? {}
    const inputs = readInputs(options, Object.keys(written))
    const storedImages = checkStoredInputs(
      this.#conversion.file,
      `services.${name}.build`,
      options,
      Object.keys(written),
    )

    const contexts = new Map<string, WrittenContext>()
    for (const image of inputs.images) {
      const builder = this.#findBuilder(image, name)
      if (builder === undefined) continue
      checkStoredBuilder(this.#conversion, builder, storedImages.includes(image))
      contexts.set(image, this.#addBase(builder, chain))
    }
    const addContext = (key: string) => contexts.set(key, this.#readContext(written[key] ?? '', chain))
    inputs.contexts.forEach(addContext)

    const isWhole = this.#needsWholeContext(name, inputs)
    // Another tag of the base image may have ONBUILD instructions that copy any file.
    if (isWhole && storedImages.length > 0 && inputs.pathsIn(MAIN_CONTEXT) !== undefined)
      throw refuseStoredValue(
        `services.${name}.build`,
        'which of your files are sent',
        'the variables in its base image',
      )
    // ONBUILD may also name a context that the Dockerfile does not.
    if (isWhole) Object.keys(written).forEach(addContext)
    const select = (context: string): Pick<Upload, 'paths'> => {
      const paths = isWhole ? undefined : inputs.pathsIn(context)
      return paths ? { paths } : {}
    }
    const named = [...contexts].map(([key, each]): readonly [string, AdditionalContext] => [
      key,
      'directory' in each
        ? this.#addUpload(each.directory, resolvePath(each.directory, '.dockerignore'), select(key))
        : each,
    ])
    const isCopiedWhole = inputs.pathsIn(MAIN_CONTEXT) === undefined && COPIES_ALL.test(options.Dockerfile)
    const main = this.#addUpload(path, ignoreFile, { ...select(MAIN_CONTEXT), isCopiedWhole })
    return { ...main, ...options, ...(named.length > 0 && { Contexts: Object.fromEntries(named) }) }
  }

  /**
   * Only a build finds the ONBUILD instructions of a foreign image. The name of such an image usually tells, and saves
   * that attempt.
   */
  #needsWholeContext(name: string, { images }: Inputs): boolean {
    const { stack, wholeContexts } = this.#conversion
    if (wholeContexts === undefined) return true
    const inCluster = parseText(this.#services.get(this.#service)?.[PATCH_KEY]?.['Name']) ?? `${stack}_${this.#service}`
    if (wholeContexts.includes(inCluster) || wholeContexts.includes(`${stack}_${name}`)) return true
    return (
      images.some((image) => image.includes('onbuild')) ||
      this.bases.some(({ Dockerfile }) => /^[ \t]*ONBUILD\b/im.test(Dockerfile))
    )
  }

  /**
   * Returns the service that builds an image of this name. A service that extends an image may keep that image's name.
   */
  #findBuilder(image: string, user: string): string | undefined {
    const builders = listBuilders(this.#conversion, image)
    return builders.includes(user) ? undefined : builders.find((service) => this.#isBuilt(service))
  }

  #isBuilt(name: string): boolean {
    const { stack, findEarlierDockerfile } = this.#conversion
    const service = this.#services.get(name) ?? {}
    if (!service.build || (service.image && service.pull_policy === 'always')) return false
    return this.#isDirectory(contextOf(service)) || findEarlierDockerfile(`${stack}_${name}`) !== undefined
  }

  #isDirectory(context: string): boolean {
    const { directory } = this.#conversion.file
    return !isRemote(context) && directory.inspect?.(resolveFilePath(directory, context))?.kind === 'directory'
  }

  #addBase(service: string, waiting: readonly string[]): AdditionalContext {
    const Name = `${this.#conversion.stack}_${service}`
    if (this.bases.every((base) => base.Name !== Name)) this.bases.push({ ...this.convert(service, waiting), Name })
    return { Base: Name }
  }

  #readContext(value: string, waiting: readonly string[]): WrittenContext {
    const { file, keepsMissingFiles } = this.#conversion
    const user = waiting.at(-1) ?? ''
    const place = `services.${user}.build.additional_contexts`
    if (value.startsWith(IMAGE_PREFIX)) {
      const Image = value.slice(IMAGE_PREFIX.length)
      const builder = this.#findBuilder(Image, user)
      if (builder === undefined) return { Image }
      checkStoredBuilder(this.#conversion, builder, false)
      return this.#addBase(builder, waiting)
    }
    if (value.startsWith(SERVICE_PREFIX)) {
      const service = value.slice(SERVICE_PREFIX.length)
      if (this.#isBuilt(service)) return this.#addBase(service, waiting)
      throw refusal(place, `the project builds no service ${service}; for an image, write ${IMAGE_PREFIX}NAME`)
    }
    if (isRemote(value) || value === '')
      throw refusal(
        place,
        `write a directory of the project, ${SERVICE_PREFIX}NAME or ${IMAGE_PREFIX}NAME; ADD can fetch a repository`,
      )
    if (!keepsMissingFiles && !this.#isDirectory(value)) throw refusal(place, `the directory ${value} does not exist`)
    return { directory: resolveFilePath(file.directory, value) }
  }

  #addUpload(path: string, ignoreFile: string, use: Pick<Upload, 'paths' | 'isCopiedWhole'>): UploadedContext {
    const { file } = this.#conversion
    const hasRules = file.directory.read(ignoreFile) !== undefined
    const ignore = hasRules ? readText(file.directory, ignoreFile) : ''
    const named = (use.paths ?? []).map((each) => resolvePath(path, each))
    // The build node keeps the context on its disk, so a build secret stays out even if the Dockerfile names its file.
    const ofBuilds = listBuildSecretFiles(file)
    const without = listSecretFiles(file).filter((each) => ofBuilds.includes(each) || !named.includes(each))
    const context = { ignoreFile, envFiles: listEnvPaths(file) }
    const id = `context ${path} ${hasRules ? ignoreFile : ''}${use.paths ? JSON.stringify(use.paths) : ''}`
    this.uploads.push({ id, path, kind: 'context', ignore, context, without, ...use })
    return { Context: id, ...(use.paths && { Paths: use.paths }) }
  }
}

/** Each service without a build asks, so the names are compared only once for each conversion. */
const buildersByImage = new WeakMap<object, ReadonlyMap<string, readonly string[]>>()

/** Returns the services whose `build` gives an image this name. Those with an inactive profile come last. */
export function listBuilders(
  conversion: Pick<Conversion, 'stack' | 'file' | 'services'>,
  image: string,
): readonly string[] {
  const builders = getOrCreate(buildersByImage, conversion, () => {
    const names = new Set([...conversion.services.keys(), ...conversion.file.project.services.keys()])
    return indexBy(names, (name) => listImageNames(conversion, name).map(toContextName))
  })
  return builders.get(toContextName(image)) ?? []
}

/** Without `image`, Compose names an image after the project and the service. */
function listImageNames({ stack, file }: Pick<Conversion, 'stack' | 'file'>, name: string): readonly string[] {
  const { build, image } = file.project.services.get(name) ?? {}
  if (build === undefined) return []
  // A preview has the Dockerfiles of its stack.
  const projects = [
    stack,
    stack.replace(/-preview-.*/, ''),
    file.project.name ?? basename(file.directory.workingDir).toLowerCase(),
  ]
  const own = image ? [image] : projects.map((project) => `${project}-${name}`)
  return [...own, ...(build.tags ?? [])]
}

const refusal = (place: string, text: string): Error => errorAt(place, `${place}: ${text}`)

export const contextOf = ({ build }: ComposeService): string => build?.context ?? '.'

type Inputs = Omit<BuildInputs, 'paths'>

/**
 * Returns what the Dockerfile reads on any platform. An invalid one reads nothing, and its build reports the mistake.
 */
function readInputs(
  { Dockerfile, Target = '', Args = {} }: BuildSection['options'],
  contexts: readonly string[],
): Inputs {
  const plans = PLATFORMS.flatMap((platform) => {
    try {
      return listBuildInputs(Dockerfile, { target: Target, args: Args, platform, contexts })
    } catch (error) {
      if (error instanceof EssaimError) return []
      throw error
    }
  })
  const unite = (lists: readonly (readonly string[])[]): readonly string[] => [...new Set(lists.flat())].sort()
  return {
    images: unite(plans.map(({ images }) => images)),
    contexts: unite(plans.map((plan) => plan.contexts)),
    pathsIn(context) {
      const lists = plans.map((plan) => plan.pathsIn(context))
      return lists.every((paths) => paths !== undefined) ? unite(lists) : undefined
    },
  }
}

/**
 * Refuses a build that reads other files or repositories because of the variables of a delegated stack.
 * @returns the base images whose tags these variables have chosen
 */
function checkStoredInputs(
  { storedValues }: ComposeFile,
  place: string,
  options: BuildSection['options'],
  contexts: readonly string[],
): readonly string[] {
  const { Args = {}, Target = '' } = options
  const names = Object.keys(Args).filter((name) => storedValues?.has(Args[name] ?? ''))
  const isTargetStored = Target !== '' && storedValues?.has(Target) === true
  if (names.length === 0 && !isTargetStored) return []
  const ownArgs = Object.fromEntries(Object.entries(Args).filter(([name]) => !names.includes(name)))
  const readWith = (args: Readonly<Record<string, string>>): Inputs =>
    readInputs({ ...options, Args: args, Target: isTargetStored ? '' : Target }, contexts)
  const withDefaults = readWith(ownArgs)
  const withAnyValue = readWith({ ...ownArgs, ...Object.fromEntries(names.map((name) => [name, ANY_VALUE])) })
  const inputs = readInputs(options, contexts)
  const isExpectedIn = (context: string): boolean => {
    const always = withAnyValue.pathsIn(context)
    // An argument without a default is empty, and a source of that name would stand for the whole context.
    const allowed = [...(always ?? []), ...(withDefaults.pathsIn(context) ?? [])]
    return always === undefined || inputs.pathsIn(context)?.every((path) => allowed.includes(path)) === true
  }
  const repositories = [...withDefaults.images, ...withAnyValue.images].map(repositoryOf)
  const variables = `the variables in its ${names.length > 0 ? `arguments (${names.join(', ')})` : 'target'}`
  if (!inputs.images.every((image) => repositories.includes(repositoryOf(image))))
    throw refuseStoredValue(place, "a base image's name", variables)
  if (![MAIN_CONTEXT, ...inputs.contexts].every(isExpectedIn))
    throw refuseStoredValue(place, 'which of your files are sent', variables)
  return inputs.images.filter((image) => !withDefaults.images.includes(image))
}

/**
 * Refuses to build a disabled service if the variables of a delegated stack have made its image the wanted one. That
 * service may be meant for the caller's own machine.
 * @param isWantedStored whether these variables have chosen the name of the wanted image
 * @throws invalid-argument `stored-value`
 */
export function checkStoredBuilder(conversion: Conversion, builder: string, isWantedStored: boolean): void {
  const { services, file } = conversion
  const names = listImageNames(conversion, builder)
  if (services.has(builder) || !(isWantedStored || names.some((name) => file.storedValues?.has(name)))) return
  throw refuseStoredValue(`services.${builder}.build`, 'one of your services', "the variables in the images' tags")
}

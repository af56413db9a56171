/** Types of a build request, and the builder's interface. */
import type { Duplex, Readable } from 'node:stream'
import type { HostConfig } from '../../shared/api-types/containers.ts'
import type { AuthConfig } from '../../shared/api-types/images.ts'
import type { BuildCacheRecord } from '../../shared/api-types/system.ts'
import type { EnsureOptions, ResolvedImage } from '../../runtime/image/contract.ts'
import type { ImageTree, ImageUser } from '../../runtime/image/index.ts'
import type { BuildReporter } from './reporter.ts'
import type { BlockedDestinations } from '../../overlay/contract.ts'

export interface BuildRequest {
  /**
   * An archive, a URL, or an object that provides the files. The URL may name an archive, a Dockerfile or a git
   * repository.
   */
  readonly context: Readable | string | ContextSource
  /** The directory of an archive that is the context, if the archive also has named contexts. */
  readonly contextDirectory?: string
  /** Each replaces the stage or image of its name, in `FROM` and `--from`. */
  readonly contexts?: Readonly<Record<string, NamedContext>>
  /** Path of the Dockerfile in the context. */
  readonly dockerfile: string
  readonly tags: readonly string[]
  /** Name of the stage to build. '' for the last one. */
  readonly target: string
  /** Build arguments. null if the client's environment does not have the variable. */
  readonly arguments: Readonly<Record<string, string | null>>
  readonly labels: Readonly<Record<string, string>>
  /** Images whose steps may be used as cache. */
  readonly cacheFrom: readonly string[]
  readonly noCache: boolean
  /** Ask the registries for newer base images. */
  readonly pull: boolean
  /** Merge the layers that the target stage adds to its base. */
  readonly squash?: boolean
  /** Remove the containers of successful steps. */
  readonly remove: boolean
  /** Also remove the containers of failed steps. */
  readonly forceRemove: boolean
  /** `os[/arch[/variant]]`. '' for this machine's platform. */
  readonly platform: string
  /** Limits, network and hosts of the containers that execute RUN. */
  readonly container: Partial<HostConfig>
  /** Allows `RUN --network=host`, and `ADD` from the loopback interface. So does the host's network in `container`. */
  readonly allowsHostNetwork: boolean
  /** Returns the credentials for a registry, by its domain: `docker.io`, `localhost:5000`. */
  readonly credentials: (registry: string, signal: AbortSignal) => Promise<AuthConfig>
  /**
   * Returns a secret of `--secret`, or undefined if the client does not have it. Absent if the client's protocol has no
   * secrets.
   */
  readonly secret?: (id: string, signal: AbortSignal) => Promise<Uint8Array | undefined>
  /** Returns an agent of `--ssh`, or undefined if the client does not have it. Absent in the same case as `secret`. */
  readonly sshAgent?: (id: string, signal: AbortSignal) => Promise<SshAgent | undefined>
  readonly confinement?: BuildConfinement
}

/** Separates a build from the other builds and images of the node. */
export interface BuildConfinement {
  /** Steps and cache mounts are shared only with builds of the same scope. */
  readonly scope: string
  /** The stack in whose user namespace the commands run. */
  readonly userNamespace?: string | undefined
  /** It gets no disk space at the cost of restore points or logs. */
  readonly isPreview?: boolean | undefined
  /**
   * Refuses `ADD` from addresses that are not public. It uses the host's network, which reaches more than a container.
   */
  readonly onlyPublicDownloads: boolean
  /** These do not count as public. */
  readonly nodeAddresses: readonly string[]
  /** Where `RUN` cannot connect. */
  readonly blocked?: BlockedDestinations | undefined
  /** Returns an image that the Dockerfile names, instead of the node's image of that name. */
  findImage(name: string, options: EnsureOptions): Promise<ResolvedImage>
}

/** Joins a connection to an SSH agent, until one of them ends. */
export type SshAgent = (connection: Duplex, signal: AbortSignal) => Promise<void>

export type NamedContext = NamedImage | NamedFiles

export type NamedImage =
  | { readonly kind: 'image'; readonly reference: string }
  /** The result of another build on this node. */
  | { readonly kind: 'built'; readonly imageId: string }

export type NamedFiles =
  | { readonly kind: 'files'; readonly source: ContextFiles }
  /** A git repository, or one file on the web. */
  | { readonly kind: 'remote'; readonly url: string }
  /** A directory of the archive that has the main context. */
  | { readonly kind: 'packed'; readonly directory: string }

export interface ContextSource extends ContextFiles {
  /** Returns the text of the Dockerfile. @param scratch an empty directory */
  dockerfile(scratch: string, signal: AbortSignal): Promise<string>
}

export interface ContextFiles {
  /**
   * Identifies the client's directory, the same in each build. '' if unknown: then no files are kept for the next
   * build.
   */
  readonly key: string
  /**
   * Fills a directory with files of the context, and removes all others.
   * @param directory empty, or as an earlier call with the same key and paths left it
   * @param paths the needed paths, which may be patterns; undefined for all
   * @returns a version of the directory's content, which changes whenever the content does
   */
  receive(directory: string, paths: readonly string[] | undefined, signal: AbortSignal): Promise<string>
}

export interface BuildCachePrune {
  /** Also remove steps that belong to tagged images. */
  readonly all: boolean
  /** Number of bytes to keep. */
  readonly keepBytes: number
  /** Remove only records whose id starts with one of these. If empty, all records. */
  readonly ids: readonly string[]
  /** Remove only records not used since this time, in milliseconds since the epoch. */
  readonly untilMs?: number
}

export interface BuildCachePruneReport {
  readonly deleted: readonly string[]
  readonly spaceReclaimed: number
}

/** `parentId` is '' for the lowest layer. `inputs` is a JSON value that identifies the layer's content. */
export interface LayerSteps {
  /** Returns the id of the image that `add` has made with these arguments, if the node still has it. */
  find(parentId: string, inputs: unknown): Promise<string | undefined>
  /** Returns the id of the new image. @throws resource-exhausted `no-space`; the archive's error */
  add(parentId: string, inputs: unknown, archive: Readable): Promise<string>
}

export interface Builder {
  /** Removes the leftovers of an interrupted process. */
  start(): Promise<void>
  /** Aborts the running builds and waits until they have cleaned up. */
  stop(): Promise<void>
  /**
   * Builds an image. After an abort, only finished steps remain.
   * @returns the image's id.
   * @throws invalid-argument `bad-dockerfile`; the error of a failed step
   */
  build(request: BuildRequest, reporter: BuildReporter, signal: AbortSignal): Promise<string>
  /** Runs a build that has no Dockerfile. No image of its steps can be removed until `make` ends. */
  assemble<T>(
    confinement: Pick<BuildConfinement, 'scope' | 'isPreview'>,
    make: (steps: LayerSteps) => Promise<T>,
    signal: AbortSignal,
  ): Promise<T>
  /** Opens the files of a built image for reading. The caller must close the tree. @throws not-found `no-such-image` */
  open(imageId: string): Promise<ImageTree>
  /** Returns the running builds that use an image. */
  usersOf(imageId: string): readonly ImageUser[]
  cache(): Promise<readonly BuildCacheRecord[]>
  prune(options: BuildCachePrune): Promise<BuildCachePruneReport>
  /** Removes the cache mounts and contexts of confined builds, except in these scopes. */
  keepScopes(scopes: readonly string[]): Promise<void>
  /** The cache mounts and contexts that no running build has used. */
  readonly spareCaches: {
    /** Removes the least recently used one. Returns false if there is none. */
    deleteOne(): Promise<boolean>
    /** Returns their size in bytes. */
    measure(): Promise<number>
  }
}

/**
 * Manages the images of this node.
 *
 * An image's id is the digest of its config. References (`name:tag`, `name@digest`) have the form that users write:
 * short names are completed as in Docker.
 *
 * The data on the disk is consistent at every moment. Blobs are verified before they get a name, and an image is
 * recorded after all its layers. Blobs that no image, container or running transfer needs are deleted.
 */
import type { Readable } from 'node:stream'
import type {
  AttestationStatement,
  AuthConfig,
  DistributionInspect,
  ImageConfig,
  ImageDeleteItem,
  ImageHistoryItem,
  ImageIdentity,
  ImageInspect,
  ImageSearchResult,
  ImagesCheckReport,
  ImagesPruneReport,
  ImageSummary,
  ManifestSummary,
  OciDescriptor,
  ProgressMessage,
} from '../../shared/api-types/images.ts'
import type { Allowance } from '../../shared/base/allowance.ts'
import type { BlobSource } from '../registry/peer-contract.ts'
import type { LoopbackAccess } from '../registry/destinations.ts'
import type { DiskUsage } from '../../shared/api-types/system.ts'

export type ImageFilters = ReadonlyMap<string, readonly string[]>

/** Receives a progress message. It must not throw, and the caller does not wait for it. */
export type ProgressSink = (message: ProgressMessage) => void

export interface ResolvedImage {
  /** Digest of the image's config, as `sha256:…`. */
  readonly id: string
  /** Digest of the manifest for this platform. Images that were loaded or built on this node have one, too. */
  readonly manifestDigest: string
  /** That manifest, with its platform. */
  readonly manifest?: OciDescriptor | undefined
  /** Digest that the reference points to: an index if there is one, otherwise the manifest. */
  readonly targetDigest: string
  readonly repoTags: readonly string[]
  readonly repoDigests: readonly string[]
  /** Whether this node has downloaded the image from a registry. */
  readonly isPulled: boolean
  /** Default settings for containers. */
  readonly config: ImageConfig
  readonly os: string
  readonly architecture: string
  readonly variant: string | undefined
  readonly diffIds: readonly string[]
  /** One id per layer, lowest layer first. */
  readonly chainIds: readonly string[]
  /** Uncompressed size of all layers in bytes. */
  readonly size: number
}

export interface ImageUser {
  readonly containerId: string
  readonly running: boolean
  /** The names or ids of images that the container was created with. */
  readonly references?: readonly string[]
}

export interface ImageEvent {
  readonly action:
    'pull' | 'push' | 'load' | 'import' | 'save' | 'tag' | 'untag' | 'delete' | 'prune' | 'create' | 'commit'
  /** A reference or an image id, as in Docker's events. */
  readonly id: string
  readonly attributes: Readonly<Record<string, string>>
}

interface Transfer {
  readonly progress?: ProgressSink
  /** Aborts the transfer. Nothing incomplete remains. */
  readonly signal?: AbortSignal
}

export interface PullOptions extends Transfer {
  readonly auth?: AuthConfig
  /** `os[/arch[/variant]]`; the machine's own platform by default. */
  readonly platform?: string
  /** Pulls every tag of the repository. The reference then has no tag. */
  readonly allTags?: boolean
}

export interface PushOptions extends Transfer {
  readonly auth?: AuthConfig
  /** Pushes every local tag of the repository. */
  readonly allTags?: boolean
  /** Leaves out the image's index, with its other platforms and attestations. */
  readonly onlyManifest?: boolean
}

export interface EnsureOptions extends PullOptions {
  readonly policy: 'missing' | 'always' | 'never'
  /**
   * Returns other nodes that may have the image. They are asked before the registry. If the registry fails while some
   * node does not respond, all nodes are asked again. Used only when the reference has a digest.
   */
  readonly peers?: () => readonly BlobSource[]
}

/** For the archive of a user who must not reach other images of this node. The archive must contain every layer. */
export interface LoadConfinement {
  /** Returns the bytes that the user has left. They limit the archive, and also its unpacked layers. */
  createQuota(): Allowance
  /** Returns the names under which an image is stored, instead of those in the archive. */
  rename(names: readonly string[], imageId: string): readonly string[]
}

/** Each name counts this much against a quota, which so limits the number of empty images too. */
export const QUOTA_BYTES_PER_NAME = 1 << 20

export interface ImportOptions extends Transfer {
  /** Tag of the new image. */
  readonly reference?: string
  readonly message?: string
  /**
   * Dockerfile instructions: CMD, ENTRYPOINT, ENV, EXPOSE, LABEL, ONBUILD, STOPSIGNAL, USER, VOLUME, WORKDIR,
   * HEALTHCHECK, SHELL.
   */
  readonly changes?: readonly string[]
  readonly platform?: string
}

export interface CommitOptions {
  readonly containerId: string
  /** Image that the container was created from; '' when it was removed or there was none. */
  readonly parentId: string
  /** The container's own config, to which `changes` are applied. */
  readonly config: ImageConfig
  readonly author?: string
  readonly comment?: string
  readonly changes?: readonly string[]
  readonly reference?: string
  /** Text that `docker history` shows for the new layer. */
  readonly createdBy: string
}

export interface ImageListOptions {
  /** Also lists untagged parents of other images. */
  readonly all?: boolean
  /** Supported filters: before, since, dangling, label, reference, until. */
  readonly filters: ImageFilters
  readonly sharedSize?: boolean
  readonly containerCount?: boolean
}

export interface AttestationQuery {
  /** Predicate types. Empty means all. */
  readonly types: readonly string[]
  readonly withStatements: boolean
}

/** A blob that can be sent to another node. */
export interface ContentBlob {
  readonly size: number
  /** Reads from `start` to the end. */
  open(start?: number): Readable
}

export interface ImageService {
  /** Reads the stored images and removes incomplete data from an earlier process. */
  start(): Promise<void>
  /** Describes quarantined records and failed cleanups. */
  warnings(): readonly string[]
  stop(): Promise<void>

  /**
   * Loads the images of an archive (`docker load`).
   *
   * @returns the loaded references (or ids)
   * @throws invalid-argument `bad-archive`
   */
  load(
    archive: Readable,
    options: Transfer & {
      readonly platforms?: readonly string[]
      readonly quiet?: boolean
      readonly confinement?: LoadConfinement
    },
  ): Promise<readonly string[]>
  /**
   * Creates an image from a root file system (`docker import`).
   *
   * @returns the image's id
   */
  import(rootfs: Readable, options: ImportOptions): Promise<string>
  /** Downloads an archive from a URL, for `import` and builds. */
  openUrl(url: string, signal?: AbortSignal, loopback?: LoopbackAccess): Promise<Readable>
  pull(reference: string, options: PullOptions): Promise<void>
  push(reference: string, options: PushOptions): Promise<void>
  /** Returns a tar archive that `docker load`, skopeo and `load` can read. */
  save(references: readonly string[], options: { readonly platforms?: readonly string[] }): Promise<Readable>
  /** Emits the event that a build has created an image. */
  announceBuilt(id: string): void
  /** Creates an image from a container (`docker commit`) and returns its id. */
  commit(options: CommitOptions): Promise<string>

  tag(source: string, target: string): Promise<void>
  /**
   * Removes an image or a tag (`docker rmi`).
   *
   * @throws conflict `image-in-use`, `image-has-tags`, `image-has-children`
   */
  remove(
    reference: string,
    options: { readonly force: boolean; readonly prune: boolean },
  ): Promise<readonly ImageDeleteItem[]>
  /**
   * Removes unused images. Supported filters: dangling, until, label, label!.
   *
   * @param kept references of images that stay with all their tags
   */
  prune(filters: ImageFilters, kept?: readonly string[]): Promise<ImagesPruneReport>
  /**
   * Sets the digests of the images that `prune` leaves alone, until the next start. `removeOldestOfTasks` does so too,
   * unless it can pull the image again.
   */
  protect(digests: readonly string[]): void
  isProtected(imageId: string): boolean
  readonly spare: SpareImages
  /** Resolves when the space of removed layers and containers counts as free. */
  settleDeletions(): Promise<void>
  /** Returns the digests of all manifests and indexes by which an image of this node can be found. */
  digests(): readonly { readonly digest: string; readonly isPulled: boolean }[]
  /**
   * Removes one image that was fetched for tasks: the least recently used. Skips images that have a container, that a
   * user has used, or that were requested after `beforeMs` (monotonic clock).
   *
   * @returns the image's id, or undefined when there is none to remove
   */
  removeOldestOfTasks(beforeMs: number): Promise<string | undefined>

  /**
   * Finds an image by name, id or start of an id.
   *
   * @throws not-found `no-such-image`
   */
  resolve(reference: string): ResolvedImage
  /**
   * Returns the image, and pulls it first if the policy requires it. Concurrent calls for one reference share one
   * transfer.
   */
  ensure(reference: string, options: EnsureOptions): Promise<ResolvedImage>

  /**
   * Returns the reference itself if its image has this platform. Otherwise, returns the id of the image that this node
   * has for this platform from the same index.
   *
   * @throws not-found `no-such-image`, `no-such-platform`
   */
  variant(reference: string, platform: string): string
  /** Returns the entries of an image's index, or its only manifest. Empty if the image does not exist. */
  manifests(reference: string, options: { readonly identity: boolean }): Promise<readonly ManifestSummary[]>
  /** Returns the in-toto statements of an image. @throws not-found `no-such-image` */
  attestations(reference: string, query: AttestationQuery): Promise<readonly AttestationStatement[]>

  /**
   * Returns where an image comes from, and checks its signature. This can wait some seconds for the trust root.
   *
   * @throws not-found `no-such-image`
   */
  identity(reference: string): Promise<ImageIdentity | undefined>

  inspect(reference: string): ImageInspect
  list(options: ImageListOptions): readonly ImageSummary[]
  history(reference: string): readonly ImageHistoryItem[]
  /** Returns the space that the images take on the disk, with the blobs of their layers. Shared layers count once. */
  usage(): Pick<DiskUsage, 'LayersSize' | 'Images'>

  /**
   * Returns a manifest, config or layer of an image on this node.
   *
   * @throws not-found `no-such-blob`
   */
  contentBlob(digest: string): ContentBlob
  /**
   * Returns a layer that a running fetch of this image downloads, or has downloaded. Its bytes may not be verified yet.
   * Never returns a layer that this node had before, because a manifest can name any digest.
   */
  arrivingBlob(targetDigest: string, digest: string): ContentBlob | undefined
  /**
   * Reads a blob and checks its digest. Deletes a corrupt blob and pulls it again from the registry in the background.
   *
   * @returns false when the blob was corrupt
   * @throws not-found `no-such-blob`
   */
  verifyBlob(digest: string): Promise<boolean>
  /**
   * Compares the files of each image's layers with their digests, and replaces those that differ. Needs free disk space
   * for one layer. Running containers are not stopped, and keep the files that they have.
   */
  check(signal: AbortSignal): Promise<ImagesCheckReport>
  /**
   * Returns the digests of all blobs of a manifest or index, including its own. Returns an empty list when this node
   * does not have it.
   */
  blobsUnder(targetDigest: string): readonly string[]

  /**
   * Asks the registry for the manifest and platforms of a reference.
   *
   * @param options `onRateLimit` is called before each wait for the registry's rate limit
   * @throws the same errors as `pull`
   */
  distribution(
    reference: string,
    options: { readonly auth?: AuthConfig; readonly signal?: AbortSignal; readonly onRateLimit?: () => void },
  ): Promise<DistributionInspect>
  /** Returns the config of an image in its registry, without pulling it. @throws the same errors as `pull` */
  remoteConfig(
    reference: string,
    options: { readonly auth?: AuthConfig; readonly signal?: AbortSignal },
  ): Promise<ImageConfig>
  /** Returns the digest that a tag has in its registry now. @throws the same errors as `pull` */
  tagDigest(reference: string, options: { readonly auth?: AuthConfig; readonly signal?: AbortSignal }): Promise<string>
  search(
    term: string,
    options: {
      readonly limit?: number
      readonly filters: ImageFilters
      readonly auth?: AuthConfig
      readonly signal?: AbortSignal
    },
  ): Promise<readonly ImageSearchResult[]>
  /**
   * Checks credentials with the registry (`docker login`).
   *
   * @throws unauthenticated `registry-refused-login`
   */
  login(auth: AuthConfig, signal?: AbortSignal): Promise<{ readonly status: string; readonly identityToken: string }>

  onEvent(listener: (event: ImageEvent) => void): () => void
}

/**
 * The images that only old releases need. An image that a user has built, pulled, loaded or tagged here is never among
 * them.
 */
export interface SpareImages {
  /** Names them until the next start, the oldest first. */
  set(digests: Iterable<string>): void
  /** Returns the ids of the containers that still use them. */
  listContainers(): readonly string[]
  /** Returns the bytes that their removal would free. */
  measure(): number
  /**
   * Deletes the unpacked layers of one unused image. Its next use unpacks them again. Returns false if none has any.
   */
  packOldest(): boolean
  /** Removes one unused image. Returns false if there is none. */
  removeOldest(): Promise<boolean>
}

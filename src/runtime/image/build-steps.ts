/**
 * Creates one image for each build step, and finds an existing image that the same step has made before.
 *
 * There is no separate build cache. The record of an image that was built on this node has a hash of all inputs of its
 * step (`stepKey`). The history in an image's config can be forged, so it is used only for the images in
 * `--cache-from`.
 */
import type { ImageConfig, OciPlatform } from '../../shared/api-types/images.ts'
import type { BuildCacheRecord } from '../../shared/api-types/system.ts'
import type { ImageUser } from './contract.ts'
import { estimateMemory } from './document-shape.ts'
import type { ImageStore } from './image-store.ts'
import { commitLayer } from './make-image.ts'
import type { ImageHistoryEntry } from './manifest.ts'
import type { LayerSource } from './new-layer.ts'
import type { StoredImage } from './records.ts'
import { squashImage } from './squash.ts'
import { pruneSteps, stepRecords, type StepPrune } from './step-cache.ts'
import { sha256Digest } from '../layers/chain.ts'
import type { DirectoryMapping } from '../userns/index.ts'
import { openImageTree, openTree, type ImageTree } from './trees.ts'
import { createdMs } from './views.ts'

/**
 * Names the meaning that this builder gives to instructions. It is in each step's key and history entry, so that a step
 * with another meaning is never reused. Raise the number when an instruction gives another result than before.
 */
const MEANING = 'essaim.dockerfile.v2'

export interface BuildStep {
  /** Id of the parent image; '' for the first step of an image from scratch. */
  readonly parentId: string
  readonly config: ImageConfig
  /** Text in the image's history. */
  readonly createdBy: string
  /** Other inputs of the step, as a JSON value. Different instructions can have the same text in the history. */
  readonly inputs?: unknown
  /** Only builds with the same scope find the step again. */
  readonly scope?: string | undefined
  /** '' keeps the parent's author. */
  readonly author: string
  /** Platform of the image. Only used for a step without a parent. */
  readonly platform: OciPlatform
}

/** Image operations that `docker build` needs. */
export interface BuildImages {
  /**
   * Creates the image of a step and returns its id.
   *
   * @throws resource-exhausted `no-space`; not-found `no-such-image`
   */
  addStep(step: BuildStep, layer: LayerSource | undefined, signal: AbortSignal): Promise<string>
  /**
   * Finds the newest image that this step would create again. Searches the steps built on this node from the same
   * parent, then the layers of the images in `sources`.
   *
   * @param sources references of images that the caller trusts
   */
  findStep(step: BuildStep, sources: readonly string[]): Promise<string | undefined>
  /** See `squashImage`. */
  squash(imageId: string, baseId: string, signal: AbortSignal): Promise<string>
  /** Estimates the memory that an image's config takes, in bytes. @throws not-found `no-such-image` */
  configBytes(imageId: string): number
  /** Returns the steps that are kept as build cache. */
  steps(): readonly BuildCacheRecord[]
  pruneSteps(criteria: StepPrune): Promise<{ readonly deleted: readonly string[]; readonly spaceReclaimed: number }>
  /**
   * Opens an image's files. An empty id opens an empty tree.
   *
   * @param mapping gives them the owners of a user namespace
   */
  openImage(imageId: string, writable: boolean, mapping?: DirectoryMapping): Promise<ImageTree>
  /**
   * Opens a directory for a mount in a container. The container's writes are stored separately and do not change the
   * directory.
   */
  openOver(directory: string, mapping: DirectoryMapping | undefined): Promise<ImageTree>
}

export class BuildSteps implements BuildImages {
  readonly #store: ImageStore
  readonly #usersOf: (imageId: string) => readonly ImageUser[]

  constructor(store: ImageStore, usersOf: (imageId: string) => readonly ImageUser[]) {
    this.#store = store
    this.#usersOf = usersOf
  }

  steps(): readonly BuildCacheRecord[] {
    return stepRecords(this.#store, this.#usersOf)
  }

  pruneSteps(criteria: StepPrune): Promise<{ readonly deleted: readonly string[]; readonly spaceReclaimed: number }> {
    return pruneSteps(this.#store, criteria, this.#usersOf)
  }

  addStep(step: BuildStep, layer: LayerSource | undefined, signal: AbortSignal): Promise<string> {
    return commitLayer(this.#store, {
      ...step,
      layer,
      author: step.author === '' ? this.#authorOf(step.parentId) : step.author,
      comment: MEANING,
      stepKey: computeKey(step),
      signal,
    })
  }

  squash(imageId: string, baseId: string, signal: AbortSignal): Promise<string> {
    return squashImage(this.#store, imageId, baseId, signal)
  }

  configBytes(imageId: string): number {
    return estimateMemory(this.#store.need(imageId).document)
  }

  #authorOf(imageId: string): string {
    return imageId === '' ? '' : (this.#store.need(imageId).document.author ?? '')
  }

  async findStep(step: BuildStep, sources: readonly string[]): Promise<string | undefined> {
    const key = computeKey(step)
    const children = [...this.#store.records.images()].filter(({ stepKey }) => stepKey === key)
    const newest = children.sort((a, b) => createdMs(b) - createdMs(a))[0]
    if (newest !== undefined) return newest.id
    const parent = step.parentId === '' ? undefined : this.#store.need(step.parentId)
    for (const reference of sources) {
      const source = this.#store.find(reference)
      const entry = source === undefined ? undefined : nextEntry(source, parent, step.createdBy)
      if (source !== undefined && entry !== undefined) return await this.#partOf(source, parent, step, entry)
    }
    return undefined
  }

  /**
   * Creates an image for one step from the layers of another image. An image that was pulled has no images of its
   * steps, but its history lists them.
   */
  #partOf(
    source: StoredImage,
    parent: StoredImage | undefined,
    step: BuildStep,
    entry: ImageHistoryEntry,
  ): Promise<string> {
    const below = parent?.chainIds.length ?? 0
    return commitLayer(this.#store, {
      ...step,
      author: source.document.author ?? '',
      comment: MEANING,
      layer: undefined,
      present:
        entry.empty_layer === true
          ? undefined
          : { diffId: source.document.rootfs.diff_ids[below] ?? '', blob: source.forms[0]?.layers[below] },
      ...(entry.created === undefined ? {} : { created: entry.created }),
      signal: undefined,
    })
  }

  async openImage(imageId: string, writable: boolean, mapping?: DirectoryMapping): Promise<ImageTree> {
    using mapped = mapping?.mapDirectories()
    return await openImageTree(this.#store, imageId, writable, mapped?.place)
  }

  async openOver(directory: string, mapping: DirectoryMapping | undefined): Promise<ImageTree> {
    using mapped = mapping?.mapDirectories()
    return await openTree(this.#store, [directory], true, mapped?.place)
  }
}

function computeKey({ parentId, platform, createdBy, inputs, author, config, scope }: BuildStep): string {
  const scopes = scope === undefined ? [] : [scope]
  return sha256Digest(JSON.stringify([MEANING, parentId || platform, createdBy, inputs, author, config, ...scopes]))
}

/**
 * Returns the source's history entry that follows all entries of the parent. Returns undefined unless that entry is
 * this step.
 */
function nextEntry(
  source: StoredImage,
  parent: StoredImage | undefined,
  createdBy: string,
): ImageHistoryEntry | undefined {
  const done = parent?.document.history ?? []
  const all = source.document.history ?? []
  const sameSteps = done.every(
    (entry, index) => entry.created_by === all[index]?.created_by && entry.empty_layer === all[index]?.empty_layer,
  )
  const sameLayers = (parent?.chainIds ?? []).every((chainId, index) => chainId === source.chainIds[index])
  const next = all[done.length]
  return sameSteps && sameLayers && next?.created_by === createdBy && next.comment === MEANING ? next : undefined
}

/** Gives a build on this node the files and the images that its order names, and no others. */
import type { BuildConfinement, ContextFiles, NamedContext } from '../../engine/build/index.ts'
import { dataLoss, failedPrecondition, permissionDenied } from '../../shared/base/errors.ts'
import type { BuildOrder, OrderedFiles } from '../../shared/peer/calls/builds.ts'
import type { Checkouts } from './checkout.ts'
import { fetchImage } from './node-images.ts'
import type { RedactedOutput } from './output.ts'
import type { ImageParts } from './parts.ts'

export interface OrderedBuild {
  readonly order: BuildOrder
  readonly checkouts: Checkouts
  readonly output: RedactedOutput
  readonly signal: AbortSignal
}

export class OrderedInputs {
  /** One of the images that the build has used so far has ONBUILD instructions. */
  hasTriggers = false
  readonly #parts: ImageParts
  readonly #build: OrderedBuild

  constructor(parts: ImageParts, build: OrderedBuild) {
    this.#parts = parts
    this.#build = build
  }

  /** @throws permission-denied `unknown-image` */
  readonly findImage: BuildConfinement['findImage'] = async (name, { platform, signal }) => {
    const { order, output } = this.#build
    const source = Object.hasOwn(order.bases, name) ? order.bases[name] : undefined
    if (source === undefined)
      throw permissionDenied('unknown-image', `the image ${name} must be named in the Dockerfile itself`)
    output.write(` ---> Using ${source.reference}\n`)
    const image = await fetchImage(this.#parts, source, { ...(platform && { platform }), ...(signal && { signal }) })
    this.hasTriggers ||= (image.config.OnBuild ?? []).length > 0
    return image
  }

  /** @throws data-loss `object-damaged` */
  async openNamed(): Promise<Readonly<Record<string, NamedContext>>> {
    const { order } = this.#build
    const contexts = new Map<string, NamedContext>()
    for (const [name, context] of Object.entries(order.contexts ?? {})) {
      if ('image' in context) contexts.set(name, { kind: 'image', reference: context.image })
      else contexts.set(name, { kind: 'files', source: await this.openFiles(`${order.name} ${name}`, context) })
    }
    return Object.fromEntries(contexts)
  }

  /** @param key see `ContextFiles` @throws data-loss `object-damaged` */
  async openFiles(key: string, { tree, paths: uploaded }: OrderedFiles): Promise<ContextFiles> {
    const { order, checkouts } = this.#build
    const files = this.#parts.store.of(order.uploadScope)
    if (!(await files.has(tree))) throw dataLoss('object-damaged', "the node lacks some of the project's files")
    return {
      key,
      receive: async (directory, needed, signal) => {
        if (uploaded !== undefined) this.#requireUploaded(needed, uploaded)
        await checkouts.write(files, tree, directory, signal)
        return tree
      },
    }
  }

  /** A wildcard or `COPY .` would silently copy too little. */
  #requireUploaded(needed: readonly string[] | undefined, uploaded: readonly string[]): void {
    if (needed !== undefined && new Set(needed).isSubsetOf(new Set(uploaded))) return
    if (this.hasTriggers)
      throw failedPrecondition('context-incomplete', 'a base image reads further files with ONBUILD')
    const advice = 'deploy from the directory of the project, with an essaim command that is as new as the cluster'
    throw failedPrecondition('files-missing', `the Dockerfile reads files that were not uploaded; ${advice}`)
  }
}

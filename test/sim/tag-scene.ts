/** The stack `shop` on a simulated cluster, with essaimd's lookups of tags. A digest is the number of a version. */
import assert from 'node:assert/strict'
import pLimit from 'p-limit'
import { ControlService } from '../../proto/gen/control.ts'
import { ReleaseRequest, type DesiredStack } from '../../proto/gen/releases.ts'
import { NEWEST_API_VERSION } from '../../src/api/router.ts'
import { pinImages, type ImageLookup } from '../../src/api/routes/image-pinning.ts'
import { pinAll, type ReleaseImageDeps } from '../../src/api/routes/stacks/release-images.ts'
import { imageOf } from '../../src/api/routes/stacks/tag-lookups.ts'
import type { Release, ReleasePlan, SentRelease } from '../../src/shared/api-types/releases.ts'
import { tagIn } from '../../src/shared/syntax/image-reference.ts'
import { ReleaseScene, toRequest, type ServiceSketch } from './release-scene.ts'

export type Sketches = Readonly<Record<string, ServiceSketch>>

/** Returns a tag with the digest that stands for this version. */
export const at = (tag: string, version: number): string => `${tag}@sha256:${String(version).padStart(64, '0')}`

export function toDesired(services: Sketches): DesiredStack {
  const { target } = toRequest({ services })
  return target?.$case === 'desired' ? target.value : assert.fail()
}

export class TagScene {
  readonly scene: ReleaseScene
  /** The version to which all tags point in the registry. */
  newest = 1
  /** Replaces fields of each lookup's result. */
  lookup: ImageLookup = {}
  /** The image of each lookup so far. */
  readonly lookedUp: string[] = []

  constructor(scene: ReleaseScene) {
    this.scene = scene
  }

  static async start(): Promise<TagScene> {
    return new TagScene(await ReleaseScene.start())
  }

  #createDeps(): ReleaseImageDeps {
    // Each call advances the simulated clock, so calls must not overlap.
    const inTurn = pLimit(1)
    const names = ['listServices', 'getStackVersions', 'getRegistryLogin'] as const
    const calls = names.map((name) => [
      name,
      (request: unknown) => inTurn(() => this.scene.ask(ControlService[name], request)),
    ])
    const control = Object.fromEntries(calls) as ReleaseImageDeps['control']
    const resolveImage = async (image: string): Promise<ImageLookup> => {
      this.lookedUp.push(image)
      const reference = image.includes('@') ? image : at(image, this.newest)
      return { pinned: { reference, platforms: [] }, isPulled: true, ...this.lookup }
    }
    const deps: Partial<ReleaseImageDeps> = {
      control,
      findImageConfig: async () => undefined,
      pinImages: (ctx, spec, current) =>
        pinImages(ctx, { control, resolveImage, hasPulled: () => true }, spec, current),
    }
    return deps as ReleaseImageDeps
  }

  pin(desired: DesiredStack, sent: SentRelease = {}): ReturnType<typeof pinAll> {
    const caller = { user: undefined, version: NEWEST_API_VERSION, signal: new AbortController().signal }
    return pinAll(caller, this.#createDeps(), { stack: 'shop', desired }, { KeepsImages: true, ...sent })
  }

  /** Returns the versions that a deployment would give these services, such as `1 2`. */
  async choose(file: Sketches, sent?: SentRelease): Promise<string> {
    const { services } = await this.pin(toDesired(file), sent)
    return services.map(({ spec }) => Number(imageOf(spec).slice(-64))).join(' ')
  }

  async #toRequest(file: Sketches, sent: SentRelease): Promise<ReleaseRequest> {
    const desired = toDesired(file)
    const { services, lookups, warnings } = await this.pin(desired, sent)
    const options = ReleaseRequest.create({ stack: 'shop', confirmed: sent.Confirmed ?? [], warnings })
    return { ...options, ...lookups, target: { $case: 'desired', value: { ...desired, services } } }
  }

  async plan(file: Sketches, sent: SentRelease = {}): Promise<ReleasePlan> {
    return this.scene.plan(await this.#toRequest(file, sent))
  }

  /** Accepts all risks. Other services of the stack stay as they are. */
  async deploy(file: Sketches, sent: SentRelease = {}): Promise<Release> {
    const request = await this.#toRequest(file, sent)
    const { Token } = await this.scene.plan(request)
    return this.scene.deploy({ ...request, confirmed: Token ? [...request.confirmed, Token] : request.confirmed })
  }

  async pull(...images: readonly string[]): Promise<void> {
    const versions = images.map((image) => ({ reference: at(tagIn(image), this.newest), platforms: [] }))
    await this.scene.ask(ControlService.recordPull, { stack: 'shop', versions })
  }
}

/**
 * Resolves a service's image tag to a digest. Asks the registry first, then uses this node's own image, and then asks
 * the other managers. Workers are not asked: a worker must not decide what runs on other nodes.
 *
 * An image that was built or imported here also has a digest, by which other nodes fetch it from this node. So services
 * have fixed image versions even in a cluster without a registry.
 */
import type { Peers } from '../../peer/index.ts'
import type { ApiRoute } from '../../api/route.ts'
import { readJson, type RemoteEngine } from '../../api/routes/remote-containers.ts'
import { EssaimError } from '../../base/errors.ts'
import type { AuthConfig, DistributionInspect } from '../../api-types/images.ts'
import { parseRegistryAuth } from '../../api-types/registry-auth.ts'
import type { PinnedImage } from '../../api/routes/services.ts'
import type { ImageService, ResolvedImage } from '../../runtime/image/contract.ts'

export interface ImageResolver {
  /** Answers `GET /distribution/…/json`, which clients call before they create a service. */
  distribution(
    reference: string,
    options: { readonly auth: AuthConfig; readonly signal: AbortSignal },
  ): Promise<DistributionInspect>
  /** Returns undefined if neither the registry nor a manager has the image. */
  resolve(image: string, registryAuth: string, signal: AbortSignal): Promise<PinnedImage | undefined>
}

type RegistryImages = Pick<ImageService, 'resolve' | 'distribution'>

export interface OtherManagers {
  readonly peers: Pick<Peers, 'askEach'>
  remoteEngine(nodeId: string): RemoteEngine
}

/**
 * Time limit for the registry if this node has the image. A service must not wait for a registry that does not answer.
 */
const REGISTRY_TIMEOUT_MS = 3_000
/** Shorter limit for an image that was built or imported here: it is rarely in a registry. */
const OWN_IMAGE_TIMEOUT_MS = 1_000
/** Time limit for the other managers. A manager that answers later counts as not having the image. */
const MANAGERS_TIMEOUT_MS = 3_000

/** A route between nodes. It is not part of the Engine API. */
const OWN_IMAGE_PATH = '/node/image'
const MANIFEST_TYPE = 'application/vnd.oci.image.manifest.v1+json'

export function createImageResolver(images: RegistryImages, managers: OtherManagers): ImageResolver {
  const distribution: ImageResolver['distribution'] = async (reference, { auth, signal }) => {
    const local = localImage(images, reference)
    try {
      return await images.distribution(reference, {
        auth,
        signal: local === undefined ? signal : AbortSignal.any([signal, timeoutFor(local)]),
      })
    } catch (error) {
      if (signal.aborted) throw error
      const found = local === undefined ? await ofOtherManagers(managers, reference, signal) : ofLocalImage(local)
      if (found === undefined) throw error
      return found
    }
  }
  return {
    distribution,
    async resolve(image, registryAuth, signal) {
      if (image.includes('@')) return { reference: image, platforms: [] }
      try {
        const { Descriptor, Platforms } = await distribution(image, { auth: parseRegistryAuth(registryAuth), signal })
        return {
          reference: `${image}@${Descriptor.digest}`,
          platforms: (Platforms ?? []).map(({ architecture, os }) => ({ architecture, os })),
        }
      } catch (error) {
        if (error instanceof EssaimError && !signal.aborted) return undefined
        throw error
      }
    },
  }
}

/** Returns the route by which other managers ask which digest an image name has on this node. */
export function ownImageRoute(images: Pick<ImageService, 'resolve'>): ApiRoute {
  return {
    method: 'GET',
    path: OWN_IMAGE_PATH,
    handle: async (ctx) => ctx.json(200, ofLocalImage(images.resolve(ctx.query.text('name') ?? ''))),
  }
}

/** Returns undefined if this node is a worker, if no manager has the image, or if managers have different ones. */
async function ofOtherManagers(
  { peers, remoteEngine }: OtherManagers,
  name: string,
  caller: AbortSignal,
): Promise<DistributionInspect | undefined> {
  const path = `${OWN_IMAGE_PATH}?${new URLSearchParams({ name }).toString()}`
  const ask = async (nodeId: string, signal: AbortSignal): Promise<DistributionInspect | undefined> => {
    const request = { method: 'GET', path, headers: {}, body: undefined, upgrade: false, signal }
    const reply = await remoteEngine(nodeId).ask(request)
    const json: unknown = await readJson(reply.body)
    return reply.status === 200 ? (json as DistributionInspect) : undefined
  }
  const answers = await peers
    .askEach(ask, { onlyManagers: true, signal: caller, timeoutMs: MANAGERS_TIMEOUT_MS })
    .catch(() => [])
  const [first, ...others] = answers.flatMap(({ reply }) => reply ?? [])
  return others.every(({ Descriptor }) => Descriptor.digest === first?.Descriptor.digest) ? first : undefined
}

function timeoutFor({ repoDigests }: ResolvedImage): AbortSignal {
  return AbortSignal.timeout(repoDigests.length === 0 ? OWN_IMAGE_TIMEOUT_MS : REGISTRY_TIMEOUT_MS)
}

function localImage(images: RegistryImages, reference: string): ResolvedImage | undefined {
  try {
    return images.resolve(reference)
  } catch {
    // This node does not have the image.
    return undefined
  }
}

function ofLocalImage(image: ResolvedImage): DistributionInspect {
  return {
    Descriptor: { mediaType: MANIFEST_TYPE, digest: image.targetDigest, size: 0 },
    Platforms: [
      {
        architecture: image.architecture,
        os: image.os,
        ...(image.variant !== undefined && { variant: image.variant }),
      },
    ],
  }
}

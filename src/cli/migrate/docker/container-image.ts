/** Finds the image that a container of Docker runs. */
import type { ContainerInspect } from '../../../shared/api-types/containers.ts'
import type { ImageInspect, ManifestSummary } from '../../../shared/api-types/images.ts'
import type { EngineClient } from '../../client.ts'
import { unlessMissing } from '../calls.ts'

type InspectedImage = ImageInspect & { readonly Manifests?: readonly ManifestSummary[] }

export function findImage(engine: EngineClient, name: string, query = {}): Promise<InspectedImage | undefined> {
  return engine.json<InspectedImage>('GET', `/images/${name}/json`, { query }).catch(unlessMissing)
}

/**
 * Returns undefined if Docker no longer has the image.
 *
 * With containerd's image store, each build gives the tag a new id and drops the old one, even if only the attestation
 * differs. The tag's image is still the container's if it has the same manifest.
 */
export async function findContainerImage(
  engine: EngineClient,
  { Image, Config, ImageManifestDescriptor }: ContainerInspect,
): Promise<ImageInspect | undefined> {
  const recorded = await findImage(engine, Image)
  if (recorded !== undefined || ImageManifestDescriptor === undefined) return recorded
  const tagged = await findImage(engine, Config.Image, { manifests: true })
  const isSame = tagged?.Manifests?.some(({ ID, Available }) => Available && ID === ImageManifestDescriptor.digest)
  return isSame ? tagged : undefined
}

/** Finds the manifests that this node has pulled before, so that it need not download them again. */
import { ignoreClass } from '../../shared/base/errors.ts'
import { canonicalName, type ImageReference } from '../../shared/syntax/image-name.ts'
import type { ImageStore } from '../image/image-store.ts'
import type { FetchedManifest } from './manifest-cache.ts'

/** Returns undefined for a manifest that is absent or corrupt. */
export type StoredManifests = (digest: string) => Promise<FetchedManifest | undefined>

/**
 * Returns undefined if no image is from this repository. Only those count: a registry could otherwise claim an image of
 * another by naming its digest.
 */
export function findStoredManifests(
  { records, content }: Pick<ImageStore, 'records' | 'content'>,
  repository: ImageReference,
): StoredManifests | undefined {
  const name = canonicalName(repository)
  const descriptors = [...records.images()]
    .flatMap(({ forms }) => forms.filter(({ pulledFrom }) => pulledFrom?.includes(name)))
    .flatMap(({ target, manifest }) => [target, manifest])
  if (descriptors.length === 0) return undefined
  return async (digest) => {
    const descriptor = descriptors.find((each) => each.digest === digest)
    if (descriptor === undefined) return undefined
    const bytes = await content.read(digest).catch(ignoreClass('not-found', 'data-loss'))
    return bytes && { content: bytes, digest, mediaType: descriptor.mediaType }
  }
}

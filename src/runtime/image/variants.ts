/**
 * Shows the platforms of a multi-platform image. Each platform that this node has is an image of its own, and a name
 * points to one of them. Images that came from the same index are variants of each other.
 */
import { ignoreClass, ignoreErrno, notFound } from '../../shared/base/errors.ts'
import type { ImageIdentity, ManifestSummary, OciDescriptor, OciPlatform } from '../../shared/api-types/images.ts'
import { attestedBy, blobsOfAttestation, readEntries, wholeAttestations } from './attestations.ts'
import type { ImageUser } from './contract.ts'
import type { ImageStore } from './image-store.ts'
import { MEDIA, platformOf } from './manifest.ts'
import { formatPlatform, platformFit } from './platform.ts'
import type { ImageForm, StoredImage } from './records.ts'
import type { Signatures } from './signatures.ts'
import { identityOf } from './views.ts'

interface Variant {
  readonly image: StoredImage
  readonly form: ImageForm
  readonly identity?: ImageIdentity | undefined
}

interface SummaryOptions {
  readonly identity: boolean
  readonly signatures: Signatures
  readonly usersOf: (imageId: string) => readonly ImageUser[]
}

function variantsOf(store: ImageStore, target: OciDescriptor | undefined): readonly Variant[] {
  return [...store.records.images()].flatMap((image) =>
    image.forms.filter((form) => form.target.digest === target?.digest).map((form) => ({ image, form })),
  )
}

/**
 * See `ImageService.variant`.
 *
 * @throws not-found `no-such-platform` if the image lacks the platform
 */
export function variantFor(store: ImageStore, reference: string, platform: OciPlatform): string {
  const fits = ({ document }: StoredImage): boolean => platformFit(platform, platformOf(document)) !== undefined
  const named = store.need(reference)
  if (fits(named)) return reference
  const other = variantsOf(store, store.formOf(reference, named)?.target).find(({ image }) => fits(image))
  if (other !== undefined) return other.image.id
  throw notFound(
    'no-such-platform',
    `image with reference ${reference} was found but does not provide the specified platform (${formatPlatform(platform)})`,
  )
}

/** A manifest of an index, with its config and layers. */
export interface IndexPart {
  readonly manifest: OciDescriptor
  readonly blobs: readonly OciDescriptor[]
}

/**
 * Returns all manifests of a form's index. Returns undefined if it has no index, or if this node lacks a part of it.
 */
export async function wholeIndex(store: ImageStore, form: ImageForm): Promise<readonly IndexPart[] | undefined> {
  if (form.target.digest === form.manifest.digest) return undefined
  const entries = await readEntries(store.content, form)
  const present = variantsOf(store, form.target).flatMap(({ image, form: own }): readonly IndexPart[] => {
    const config = { mediaType: MEDIA.ociConfig, digest: image.id, size: store.content.size(image.id) ?? 0 }
    return [
      { manifest: own.manifest, blobs: [config, ...own.layers] },
      ...wholeAttestations(own).map((each) => ({ manifest: each.manifest, blobs: blobsOfAttestation(each).slice(1) })),
    ]
  })
  const parts = entries.flatMap(({ digest }) => present.find(({ manifest }) => manifest.digest === digest) ?? [])
  const isWhole =
    parts.length === entries.length &&
    parts.every(({ blobs }) => blobs.every(({ digest }) => store.content.has(digest)))
  return isWhole ? parts : undefined
}

/** See `ImageService.manifests`. */
export async function manifestSummaries(
  store: ImageStore,
  reference: string,
  options: SummaryOptions,
): Promise<readonly ManifestSummary[]> {
  const image = store.find(reference)
  const form = image && store.formOf(reference, image)
  if (form === undefined) return []
  const variants = await Promise.all(
    variantsOf(store, form.target).map(async (each) =>
      options.identity
        ? { ...each, identity: identityOf(each.image, await options.signatures.check(each.form)) }
        : each,
    ),
  )
  // One index that is corrupt or being removed must not break the list of all images.
  const entries = (await readEntries(store.content, form)
    .catch(ignoreErrno('ENOENT'))
    .catch(ignoreClass('not-found', 'data-loss', 'invalid-argument'))) ?? [form.manifest]
  return entries.map((entry) => {
    const For = attestedBy(entry)
    if (For === undefined)
      return imageSummary(
        store,
        entry,
        variants.find((each) => each.form.manifest.digest === entry.digest),
        options,
      )
    const kept = variants
      .flatMap((each) => each.form.attestations ?? [])
      .find(({ manifest }) => manifest.digest === entry.digest)
    return { ...commonFields(entry, kept?.statements, 0), Kind: 'attestation', AttestationData: { For } }
  })
}

function imageSummary(
  store: ImageStore,
  entry: OciDescriptor,
  variant: Variant | undefined,
  { usersOf }: SummaryOptions,
): ManifestSummary {
  const image = variant?.image
  const Platform = entry.platform ?? (image && platformOf(image.document))
  const Unpacked = image === undefined ? 0 : store.sizeOf(image)
  const blobs = variant && [{ size: store.content.size(variant.image.id) ?? 0 }, ...variant.form.layers]
  const common = commonFields(entry, blobs, Unpacked)
  if (Platform === undefined) return { ...common, Kind: 'unknown' }
  const Containers = image === undefined ? [] : usersOf(image.id).map(({ containerId }) => containerId)
  const Identity = variant?.identity
  return { ...common, Kind: 'image', ImageData: { Platform, Identity, Size: { Unpacked }, Containers } }
}

/** @param blobs the blobs that the manifest refers to; undefined if this node does not have it */
function commonFields(
  entry: OciDescriptor,
  blobs: readonly { readonly size: number }[] | undefined,
  unpackedBytes: number,
): Omit<ManifestSummary, 'Kind'> {
  const Content = blobs?.reduce((sum, { size }) => sum + size, entry.size) ?? 0
  return {
    ID: entry.digest,
    Descriptor: entry,
    Available: blobs !== undefined,
    Size: { Content, Total: Content + unpackedBytes },
  }
}

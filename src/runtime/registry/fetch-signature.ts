/**
 * Downloads the signature of an image: a manifest that refers to the image's attestation manifest. Nothing is verified
 * here except digests. See `../image/signatures.ts`.
 *
 * Source: moby, daemon/containerd/image_pull.go.
 */
import type { OciDescriptor } from '../../shared/api-types/images.ts'
import { MEDIA, readManifest } from '../image/manifest.ts'
import { BUNDLE_TYPE, MOST_SIGNATURE_BYTES, SIMPLE_SIGNING_TYPE } from '../image/signatures.ts'
import type { RegistryClient } from './client.ts'

/**
 * On a registry without the referrers API, such as GHCR, many releases of cosign 3 list a bundle with the type of its
 * empty config, or with none. Source: sigstore/cosign, issue 4641.
 */
const VAGUE_TYPES = ['application/vnd.oci.empty.v1+json', '', undefined]
/** Each takes a request. Further ones are ignored. */
const MOST_VAGUE_REFERRERS = 5

export interface FetchedSignature {
  /** Digest of the attestation manifest. */
  readonly attestation: string
  readonly manifest: Buffer
  /** Undefined if the manifest has no bundle, or the bundle is too large. The check then reports this. */
  readonly bundle: Buffer | undefined
}

/**
 * Returns the first signature that the registry lists, or undefined if it lists none. Prefers a bundle to the older
 * format, as dockerd does.
 */
export async function fetchSignature(
  client: RegistryClient,
  path: string,
  attestation: string,
  signal: AbortSignal,
): Promise<FetchedSignature | undefined> {
  const referrers = await client.referrers(path, attestation, signal)
  const read = async ({ digest }: OciDescriptor) => (await client.manifest(path, digest, signal)).content
  const entry =
    referrers.find(({ artifactType }) => artifactType === BUNDLE_TYPE) ??
    (await findUnmarkedBundle(referrers, read)) ??
    referrers.find(({ artifactType }) => artifactType === SIMPLE_SIGNING_TYPE)
  if (entry === undefined) return undefined
  const manifest = await read(entry)
  const layer = firstLayerOf(manifest)
  const shouldFetch = layer?.mediaType === BUNDLE_TYPE && layer.size <= MOST_SIGNATURE_BYTES
  const bundle = shouldFetch ? await client.document(path, layer.digest, layer.size, signal) : undefined
  return { attestation, manifest, bundle }
}

const firstLayerOf = (manifest: Buffer): OciDescriptor | undefined =>
  readManifest(JSON.parse(manifest.toString('utf8'))).layers[0]

async function findUnmarkedBundle(
  referrers: readonly OciDescriptor[],
  read: (entry: OciDescriptor) => Promise<Buffer>,
): Promise<OciDescriptor | undefined> {
  const vague = referrers.filter(
    ({ mediaType, artifactType }) => mediaType === MEDIA.ociManifest && VAGUE_TYPES.includes(artifactType),
  )
  for (const entry of vague.slice(0, MOST_VAGUE_REFERRERS))
    if (firstLayerOf(await read(entry))?.mediaType === BUNDLE_TYPE) return entry
  return undefined
}

/**
 * Downloads the signature of an image: a manifest that refers to the image's attestation manifest. Nothing is verified
 * here except digests. See `../image/signatures.ts`.
 *
 * Source: moby, daemon/containerd/image_pull.go.
 */
import { readManifest } from '../image/manifest.ts'
import { BUNDLE_TYPE, MOST_SIGNATURE_BYTES, SIMPLE_SIGNING_TYPE } from '../image/signatures.ts'
import type { RegistryClient } from './client.ts'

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
  const entry =
    referrers.find(({ artifactType }) => artifactType === BUNDLE_TYPE) ??
    referrers.find(({ artifactType }) => artifactType === SIMPLE_SIGNING_TYPE)
  if (entry === undefined) return undefined
  const { content: manifest } = await client.manifest(path, entry.digest, signal)
  const [layer] = readManifest(JSON.parse(manifest.toString('utf8'))).layers
  const shouldFetch = layer?.mediaType === BUNDLE_TYPE && layer.size <= MOST_SIGNATURE_BYTES
  const bundle = shouldFetch ? await client.document(path, layer.digest, layer.size, signal) : undefined
  return { attestation, manifest, bundle }
}

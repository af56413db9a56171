/**
 * Keeps the attestations of images: in-toto statements such as a bill of materials or the provenance of a build. They
 * are the layers of additional manifests in the image's index.
 *
 * Source: BuildKit, docs/attestations/attestation-storage.md.
 */
import { json } from 'node:stream/consumers'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { dataLoss, messageOf } from '../../shared/base/errors.ts'
import type { AttestationStatement, OciDescriptor } from '../../shared/api-types/images.ts'
import type { ContentStore } from './content-store.ts'
import type { AttestationQuery } from './contract.ts'
import { readIndex, readManifest } from './manifest.ts'
import type { Attestation, ImageForm } from './records.ts'

export const PREDICATE_TYPE = 'in-toto.io/predicate-type'

/** Limits for one image. Further manifests and statements are not kept. BuildKit writes one manifest. */
const MOST_MANIFESTS = 4
const MOST_STATEMENTS = 16
/** Limit for all statements together, because they are parsed on the main thread. */
const MOST_BYTES = 16 * 1024 * 1024

/** Returns the digest of the manifest that an entry of an index attests, or undefined for other entries. */
export function attestedBy({ annotations }: OciDescriptor): string | undefined {
  const isAttestation = annotations?.['vnd.docker.reference.type'] === 'attestation-manifest'
  return isAttestation ? annotations['vnd.docker.reference.digest'] : undefined
}

/** Returns the entries of a form's index, or its only manifest. */
export async function readEntries(
  content: ContentStore,
  { target, manifest }: ImageForm,
): Promise<readonly OciDescriptor[]> {
  return target.digest === manifest.digest ? [manifest] : readIndex(await content.readJson(target.digest)).manifests
}

/**
 * Returns the form with its attestations. Those that are missing or invalid are left out, because the image works
 * without them.
 *
 * @param obtain stores a blob if it can, and protects it from collection
 */
export async function withAttestations(
  content: ContentStore,
  form: ImageForm,
  obtain: (blob: OciDescriptor, kind: 'manifest' | 'blob') => Promise<void> | void,
): Promise<ImageForm> {
  const entries = (await readEntries(content, form)).filter((entry) => attestedBy(entry) === form.manifest.digest)
  const attestations: Attestation[] = []
  let freeBytes = MOST_BYTES
  const keeps = async (blob: OciDescriptor): Promise<boolean> => {
    if (blob.size > freeBytes) return false
    freeBytes -= blob.size
    await obtain(blob, 'blob')
    return content.size(blob.digest) === blob.size
  }
  for (const manifest of entries.slice(0, MOST_MANIFESTS)) {
    // After a failure, the list of images shows this manifest as not available.
    await bestEffort('fetch an attestation', async () => {
      await obtain(manifest, 'manifest')
      const { config, layers } = readManifest(await content.readJson(manifest.digest))
      const statements: OciDescriptor[] = []
      for (const layer of layers.slice(0, MOST_STATEMENTS))
        if (layer.annotations?.[PREDICATE_TYPE] !== undefined && (await keeps(layer))) statements.push(layer)
      // eslint-disable-next-line essaim/no-discarded-errors -- the attestation then counts as incomplete
      const isWhole = statements.length === layers.length && (await keeps(config).catch(() => false))
      attestations.push({ manifest, statements, ...(isWhole && { config }) })
    })
  }
  return attestations.length === 0 ? form : { ...form, attestations }
}

/** Returns the blobs that this node has of an attestation, including its manifest. */
export function blobsOfAttestation({ manifest, statements, config }: Attestation): readonly OciDescriptor[] {
  return [manifest, ...statements, ...(config ? [config] : [])]
}

/** Returns the attestations whose blobs are all on this node. Only those can be saved and pushed. */
export const wholeAttestations = ({ attestations = [] }: ImageForm): readonly Attestation[] =>
  attestations.filter(({ config }) => config !== undefined)

/** @throws data-loss `bad-statement` */
export async function readStatements(
  content: ContentStore,
  attestations: readonly Attestation[],
  { types, withStatements }: AttestationQuery,
): Promise<readonly AttestationStatement[]> {
  const found: AttestationStatement[] = []
  for (const Descriptor of attestations.flatMap(({ statements }) => statements)) {
    const PredicateType = Descriptor.annotations?.[PREDICATE_TYPE] ?? ''
    if (types.length > 0 && !types.includes(PredicateType)) continue
    try {
      found.push({
        Descriptor,
        PredicateType,
        ...(withStatements && { Statement: await json(content.open(Descriptor.digest)) }),
      })
    } catch (cause) {
      throw dataLoss('bad-statement', `cannot read the statement ${Descriptor.digest}: ${messageOf(cause)}`, { cause })
    }
  }
  return found
}

/**
 * Checks the Sigstore signature of an image for `Identity.Signature`. The signature covers the image through a chain of
 * digests:
 *
 *     bundle → attestation manifest → image manifest → config and layers
 *
 * The index and the registry's list of referrers are not signed. They only say where to look.
 *
 * Source: moby/policy-helpers, verifier.go.
 */
import type { Clock } from '../../shared/base/clock.ts'
import { ignoreClass, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import type { OciDescriptor, SignatureIdentity } from '../../shared/api-types/images.ts'
import { PREDICATE_TYPE } from './attestations.ts'
import type { ContentStore } from './content-store.ts'
import { readManifest } from './manifest.ts'
import type { ImageForm, StoredSignature } from './records.ts'
import type { TrustRoots, TrustSource } from './sigstore/trust-root.ts'

export const BUNDLE_TYPE = 'application/vnd.dev.sigstore.bundle.v0.3+json'
export const SIMPLE_SIGNING_TYPE = 'application/vnd.dev.cosign.artifact.sig.v1+json'
/** Limit for a bundle, which is parsed on the main thread. A real one has about 10 KB. */
export const MOST_SIGNATURE_BYTES = 256 << 10

const PROVENANCE = ['https://slsa.dev/provenance/v0.2', 'https://slsa.dev/provenance/v1']
/** Errors can quote what a registry sent. Longer ones are cut. */
const LONGEST_ERROR = 1_000

/** The fields of a manifest or index that `readManifest` and `readIndex` drop. They can have any type. */
interface OtherFields {
  readonly subject?: { readonly digest?: unknown } | null
  readonly annotations?: Readonly<Record<string, unknown>> | null
}

interface Outcome {
  readonly rootDigest: string
  readonly identity: Promise<SignatureIdentity>
}

const refused = (why: string): Error => invalidArgument('bad-signature', why)

export class Signatures {
  readonly #content: ContentStore
  readonly #clock: Clock
  readonly #source: TrustSource
  /** A check takes some 50 ms, so its outcome is kept until the trust root changes or the image is removed. */
  readonly #outcomes = new WeakMap<StoredSignature, Outcome>()
  #roots: TrustRoots | undefined

  constructor(parts: { readonly content: ContentStore; readonly clock: Clock; readonly source: TrustSource }) {
    this.#content = parts.content
    this.#clock = parts.clock
    this.#source = parts.source
  }

  /** Returns undefined for a form without a signature. Never throws: a failed check has only the field `Error`. */
  async check(form: ImageForm): Promise<SignatureIdentity | undefined> {
    if (form.signature === undefined)
      return (await this.#claimsHardened(form))
        ? { Error: 'not checked: Essaim cannot verify the signatures of Docker Hardened Images' }
        : undefined
    try {
      return await this.#verify(form.signature, form.manifest)
    } catch (error) {
      return { Error: messageOf(error).slice(0, LONGEST_ERROR) }
    }
  }

  async #verify(signature: StoredSignature, image: OciDescriptor): Promise<SignatureIdentity> {
    const attestation = await this.#content.read(signature.attestation)
    const statements = layersAbout(image.digest, attestation, `attestation manifest ${signature.attestation}`)
    if (!statements.some(({ annotations }) => PROVENANCE.includes(annotations?.[PREDICATE_TYPE] ?? '')))
      throw refused(`attestation manifest ${signature.attestation} has no SLSA provenance layer`)
    const bundle = await this.#bundle(signature)
    // The libraries are loaded on first use, because most nodes never check a signature.
    const [{ verifyBundle }, { TrustRoots }] = await Promise.all([
      import('./sigstore/verify.ts'),
      import('./sigstore/trust-root.ts'),
    ])
    this.#roots ??= new TrustRoots(this.#source, this.#clock)
    const { trust, digest: rootDigest, warning } = await this.#roots.current()
    let outcome = this.#outcomes.get(signature)
    if (outcome?.rootDigest !== rootDigest) {
      outcome = { rootDigest, identity: Promise.resolve().then(() => verifyBundle(bundle, attestation, trust)) }
      this.#outcomes.set(signature, outcome)
    }
    return { ...(await outcome.identity), ...(warning !== undefined && { Warnings: [warning] }) }
  }

  async #bundle({ attestation, manifest, bundle }: StoredSignature): Promise<Buffer> {
    const name = `signature manifest ${manifest}`
    const [layer] = layersAbout(attestation, await this.#content.read(manifest), name)
    if (bundle !== undefined) return await this.#content.read(bundle)
    if (layer === undefined) throw refused(`${name} has no layers`)
    throw refused(
      layer.mediaType === BUNDLE_TYPE
        ? `not checked: the bundle of ${name} is larger than ${MOST_SIGNATURE_BYTES} bytes`
        : `not checked: Essaim verifies only Sigstore bundles, and ${name} contains ${layer.mediaType}`,
    )
  }

  /** Returns whether the index has the title of a Docker Hardened Image. Anybody can write this title. */
  async #claimsHardened({ target, manifest }: ImageForm): Promise<boolean> {
    if (target.digest === manifest.digest) return false
    const index = ((await this.#content
      .readJson(target.digest)
      .catch(ignoreClass('not-found', 'data-loss', 'invalid-argument'))) ?? {}) as OtherFields
    const title = index.annotations?.['org.opencontainers.image.title']
    return typeof title === 'string' && title.startsWith('dhi/')
  }
}

/** Returns the layers of a manifest. @throws invalid-argument `bad-signature` if it has another subject */
function layersAbout(subject: string, manifest: Buffer, name: string): readonly OciDescriptor[] {
  const document: unknown = JSON.parse(manifest.toString('utf8'))
  const { layers } = readManifest(document)
  const found = (document as OtherFields).subject?.digest
  if (typeof found !== 'string') throw refused(`${name} has no subject`)
  if (found !== subject) throw refused(`${name} subject digest ${found} does not match ${subject}`)
  return layers
}

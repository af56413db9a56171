/** A private Sigstore installation in memory, and images that it has signed as Docker's GitHub Builder does. */
import { createHash, generateKeyPairSync, sign, X509Certificate, type KeyObject } from 'node:crypto'
import { initializeCA, initializeCTLog, initializeTLog, initializeTSA } from '@sigstore/mock'
import type { OciDescriptor } from '../../src/shared/api-types/images.ts'
import { MEDIA } from '../../src/runtime/image/manifest.ts'
import { BUNDLE_TYPE } from '../../src/runtime/image/signatures.ts'
import { OWN_PLATFORM } from './multi-platform-image.ts'

export const SIGNER = {
  CertificateIssuer: 'O=sigstore.mock,CN=sigstore',
  SubjectAlternativeName: 'https://ci.test/workflow',
  Issuer: 'https://login.test',
  SourceRepositoryURI: 'https://git.test/app',
}
export const LOG_URL = 'https://log.test'
export const TIMESTAMP_URL = 'https://time.test'
const IN_TOTO = 'application/vnd.in-toto+json'

interface KeyPair {
  readonly publicKey: KeyObject
  readonly privateKey: KeyObject
}

const newKeys = (): KeyPair => generateKeyPairSync('ec', { namedCurve: 'P-256' })
const sha256 = (content: Buffer): Buffer => createHash('sha256').update(content).digest()
const bytes = (view: ArrayBufferView): Buffer => Buffer.from(view.buffer, view.byteOffset, view.byteLength)
const base64 = (view: ArrayBufferView): string => bytes(view).toString('base64')
export const json = (value: unknown): Buffer => Buffer.from(JSON.stringify(value))

export async function createSigstore() {
  // The verifier cannot read every fraction of a second. The time must be after the creation of the root certificates.
  const time = new Date(Math.ceil(Date.now() / 1000) * 1000 + 3_600_000)
  const certificateLog = await initializeCTLog(newKeys(), time)
  const authority = await initializeCA(newKeys(), certificateLog, time)
  const log = await initializeTLog(LOG_URL, newKeys(), time)
  const timestamps = await initializeTSA(newKeys(), time)
  const trustedRoot = {
    certificateAuthorities: [trustedAuthority('https://ca.test', authority.rootCertificate)],
    timestampAuthorities: [trustedAuthority(TIMESTAMP_URL, timestamps.intCertificate, timestamps.rootCertificate)],
    tlogs: [trustedLog(LOG_URL, log.publicKey)],
    ctlogs: [trustedLog('https://certificates.test', bytes(certificateLog.publicKey))],
  }
  /** Returns a bundle with a statement about the digest. */
  async function signDigest(digest: string, payloadType = IN_TOTO) {
    const keys = newKeys()
    const certificate = await issue(authority, keys)
    const payload = json({ subject: [{ digest: { sha256: digest.replace('sha256:', '') } }] })
    const header = `DSSEv1 ${payloadType.length} ${payloadType} ${payload.length} `
    const signature = sign('sha256', Buffer.concat([Buffer.from(header), payload]), keys.privateKey)
    const stamp = await timestamps.timestamp({
      artifactHash: sha256(signature),
      hashAlgorithmOID: '2.16.840.1.101.3.4.2.1',
      nonce: 1,
      policyOID: '1.2.3',
    })
    return {
      mediaType: BUNDLE_TYPE,
      verificationMaterial: {
        certificate: { rawBytes: base64(certificate) },
        tlogEntries: [await logEntry(log, payload, signature, certificate)] as const,
        timestampVerificationData: { rfc3161Timestamps: [{ signedTimestamp: base64(stamp) }] },
      },
      dsseEnvelope: { payload: base64(payload), payloadType, signatures: [{ sig: base64(signature) }] },
    }
  }
  return { trustedRoot, sign: signDigest }
}

const trustedAuthority = (uri: string, ...chain: readonly ArrayBufferView[]) => ({
  uri,
  certChain: { certificates: chain.map((each) => ({ rawBytes: base64(each) })) },
  validFor: { start: '2020-01-01T00:00:00Z' },
})

const trustedLog = (baseUrl: string, key: Buffer) => ({
  baseUrl,
  logId: { keyId: base64(sha256(key)) },
  publicKey: {
    rawBytes: base64(key),
    keyDetails: 'PKIX_ECDSA_P256_SHA_256',
    validFor: { start: '2020-01-01T00:00:00Z' },
  },
})

async function issue(authority: Awaited<ReturnType<typeof initializeCA>>, keys: KeyPair): Promise<Buffer> {
  const certificate = await authority.issueCertificate({
    publicKey: keys.publicKey.export({ format: 'der', type: 'spki' }),
    subjectAltName: SIGNER.SubjectAlternativeName,
    extensions: [
      { oid: '1.3.6.1.4.1.57264.1.8', value: SIGNER.Issuer },
      { oid: '1.3.6.1.4.1.57264.1.12', value: SIGNER.SourceRepositoryURI },
    ],
  })
  return bytes(certificate)
}

/** An entry as Rekor's API returns it. */
interface RekorEntry {
  readonly body: string
  readonly integratedTime: number
  readonly logIndex: number
  readonly verification: {
    readonly signedEntryTimestamp: string
    readonly inclusionProof: { readonly rootHash: string; readonly checkpoint: string }
  }
}

async function logEntry(
  log: Awaited<ReturnType<typeof initializeTLog>>,
  payload: Buffer,
  signature: Buffer,
  certificate: Buffer,
) {
  const spec = {
    payloadHash: { algorithm: 'sha256', value: sha256(payload).toString('hex') },
    signatures: [{ signature: base64(signature), verifier: btoa(new X509Certificate(certificate).toString()) }],
  }
  const entries = (await log.log({ apiVersion: '0.0.1', kind: 'dsse', spec })) as object
  const [{ body, integratedTime, logIndex, verification }] = Object.values(entries) as [RekorEntry]
  const { rootHash, checkpoint } = verification.inclusionProof
  return {
    logIndex,
    logId: { keyId: base64(sha256(log.publicKey)) },
    kindVersion: { kind: 'dsse', version: '0.0.1' },
    integratedTime,
    inclusionPromise: { signedEntryTimestamp: verification.signedEntryTimestamp },
    inclusionProof: {
      logIndex: 0,
      treeSize: 1,
      hashes: [],
      rootHash: base64(Buffer.from(rootHash, 'hex')),
      checkpoint: { envelope: checkpoint },
    },
    canonicalizedBody: body,
  }
}

/** Creates the blobs and manifests of images without layers, and keeps them by digest. */
export class SignedImages {
  readonly blobs = new Map<string, Buffer>()

  blob(mediaType: string, value: unknown): OciDescriptor {
    const content = json(value)
    const digest = `sha256:${sha256(content).toString('hex')}`
    this.blobs.set(digest, content)
    return { mediaType, digest, size: content.length }
  }

  /** Different names give different images. */
  image(name: string): OciDescriptor {
    const config = this.blob(MEDIA.ociConfig, { ...OWN_PLATFORM, author: name, rootfs: { type: 'layers' } })
    return this.#manifest({ config, layers: [] })
  }

  attestation(subject: OciDescriptor | undefined, predicateType = 'https://slsa.dev/provenance/v1'): OciDescriptor {
    const annotations = { 'in-toto.io/predicate-type': predicateType }
    return this.#manifest({ layers: [{ ...this.blob(IN_TOTO, { predicateType }), annotations }], subject })
  }

  /** Returns the entry for the list of referrers. */
  signature(subject: OciDescriptor, bundle: unknown, layerType = BUNDLE_TYPE): OciDescriptor {
    const artifactType = BUNDLE_TYPE
    return { ...this.#manifest({ artifactType, layers: [this.blob(layerType, bundle)], subject }), artifactType }
  }

  /** Returns an index which claims that the attestation belongs to the image. */
  attested(image: OciDescriptor, attestation: OciDescriptor, annotations?: object): OciDescriptor {
    const claim = { 'vnd.docker.reference.type': 'attestation-manifest', 'vnd.docker.reference.digest': image.digest }
    const unknown = { os: 'unknown', architecture: 'unknown' }
    const manifests = [
      { ...image, platform: OWN_PLATFORM },
      { ...attestation, platform: unknown, annotations: claim },
    ]
    return this.index(manifests, annotations)
  }

  index(manifests: readonly OciDescriptor[], annotations?: object): OciDescriptor {
    return this.blob(MEDIA.ociIndex, { schemaVersion: 2, mediaType: MEDIA.ociIndex, manifests, annotations })
  }

  #manifest(fields: object): OciDescriptor {
    const config = this.blob('application/vnd.oci.empty.v1+json', {})
    return this.blob(MEDIA.ociManifest, { schemaVersion: 2, mediaType: MEDIA.ociManifest, config, ...fields })
  }
}

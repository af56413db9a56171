/**
 * Verifies a Sigstore bundle. As with dockerd, a valid one has a certificate that is in a certificate log, an entry in
 * a transparency log, and a signed time at which the certificate was valid. Any signer is accepted and described.
 */
import { X509Certificate } from 'node:crypto'
import { runInNewContext } from 'node:vm'
import { bundleFromJSON, type Bundle } from '@sigstore/bundle'
import { toSignedEntity, Verifier, type SignedEntity, type TrustMaterial } from '@sigstore/verify'
import { invalidArgument, messageOf } from '../../../shared/base/errors.ts'
import type { SignatureIdentity, SignatureTimestamp, SignerIdentity } from '../../../shared/api-types/images.ts'
import { digestHex, sha256Digest } from '../../layers/chain.ts'
import { signatureName } from './signature-name.ts'

type Certificate = Extract<SignedEntity['key'], { $case: 'certificate' }>['certificate']

/** Source: sigstore/fulcio, docs/oid-info.md. */
const FULCIO_OID = '1.3.6.1.4.1.57264.1'
const OLD_ISSUER = 1
const USER_NAME = 7
const EXTENSIONS = {
  Issuer: 8,
  BuildSignerURI: 9,
  BuildSignerDigest: 10,
  RunnerEnvironment: 11,
  SourceRepositoryURI: 12,
  SourceRepositoryDigest: 13,
  SourceRepositoryRef: 14,
  SourceRepositoryIdentifier: 15,
  SourceRepositoryOwnerURI: 16,
  SourceRepositoryOwnerIdentifier: 17,
  BuildConfigURI: 18,
  BuildConfigDigest: 19,
  BuildTrigger: 20,
  RunInvocationURI: 21,
  SourceRepositoryVisibilityAtSigning: 22,
} as const satisfies Partial<Record<keyof SignerIdentity, number>>

/**
 * A check blocks the main thread, usually for some 50 ms. It is interrupted after this time, because the library's
 * ASN.1 parser needs exponential time for some certificates of less than 200 bytes.
 */
const CHECK_LIMIT_MS = 2_000

/** @throws invalid-argument `bad-signature` unless the bundle is a valid signature of exactly these bytes */
export function verifyBundle(content: Buffer, signed: Buffer, trust: TrustMaterial): SignatureIdentity {
  const check = (): SignatureIdentity => checkBundle(content, signed, trust)
  try {
    return runInNewContext('check()', { check }, { timeout: CHECK_LIMIT_MS }) as SignatureIdentity
  } catch (cause) {
    // The error of the timeout belongs to the new context, so it is no instance of our `Error`.
    if ((cause as NodeJS.ErrnoException).code !== 'ERR_SCRIPT_EXECUTION_TIMEOUT') throw cause
    throw invalidArgument('bad-signature', `not checked: the bundle takes more than ${CHECK_LIMIT_MS} ms`, { cause })
  }
}

function checkBundle(content: Buffer, signed: Buffer, trust: TrustMaterial): SignatureIdentity {
  try {
    const bundle = bundleFromJSON(JSON.parse(content.toString('utf8')))
    const entity = toSignedEntity(bundle, signed)
    if (entity.key.$case !== 'certificate') throw new Error('it is signed with a plain key, not with a certificate')
    new Verifier(trust, { ctlogThreshold: 1, tlogThreshold: 1, timestampThreshold: 1 }).verify(entity)
    checkSubject(bundle, sha256Digest(signed))
    const Signer = toSigner(entity.key.certificate)
    const Timestamps = entity.timestamps.flatMap((each) => toTimestamp(each, trust) ?? [])
    return { Name: signatureName(Signer), Timestamps, Signer, SignatureType: 'bundle-v0.3' }
  } catch (cause) {
    throw invalidArgument('bad-signature', `verifying bundle: ${messageOf(cause)}`, { cause })
  }
}

/** The library compares a plain signature with the signed bytes, but it does not read the statement in an envelope. */
function checkSubject({ content }: Bundle, digest: string): void {
  if (content.$case === 'messageSignature') return
  const { payloadType, payload } = content.dsseEnvelope
  if (payloadType !== 'application/vnd.in-toto+json') throw new Error(`${payloadType} is not an in-toto statement`)
  const { subject = [] } = JSON.parse(payload.toString('utf8')) as {
    readonly subject?: readonly { readonly digest?: { readonly sha256?: unknown } }[]
  }
  if (!subject.some((each) => each.digest?.sha256 === digestHex(digest)))
    throw new Error(`the signed statement is not about ${digest}`)
}

function toSigner(certificate: Certificate): SignerIdentity {
  const extension = (number: number) => certificate.extension(`${FULCIO_OID}.${number}`)
  const name = certificate.subjectAltName ?? certificate.extSubjectAltName?.otherName(`${FULCIO_OID}.${USER_NAME}`)
  if (name === undefined) throw new Error('the certificate has no subject alternative name')
  const signer: { -readonly [Field in keyof SignerIdentity]: SignerIdentity[Field] } = {
    // Node has one line for each part of the name. RFC 4514 starts with the last part.
    CertificateIssuer: new X509Certificate(certificate.root.toDER()).issuer.split('\n').reverse().join(','),
    SubjectAlternativeName: name,
  }
  const oldIssuer = extension(OLD_ISSUER)?.value.toString('utf8')
  if (oldIssuer !== undefined) signer.Issuer = oldIssuer
  for (const [field, number] of Object.entries(EXTENSIONS)) {
    const text = extension(number)?.valueObj.subs[0]?.value.toString('utf8')
    if (text !== undefined) signer[field as keyof typeof EXTENSIONS] = text
  }
  return signer
}

/** Describes a verified time. Returns undefined for the time of a log entry that the log has not signed. */
function toTimestamp(time: SignedEntity['timestamps'][number], trust: TrustMaterial): SignatureTimestamp | undefined {
  if (time.$case === 'timestamp-authority') {
    const { signerSerialNumber, signerIssuer, signingTime } = time.timestamp
    const authority = trust.timestampAuthorities.find(
      ({ certChain: [leaf] }) => leaf?.serialNumber.equals(signerSerialNumber) && leaf.issuer.equals(signerIssuer),
    )
    return { Type: 'TimestampAuthority', URI: authority?.uri ?? '', Timestamp: formatTime(signingTime) }
  }
  const { inclusionPromise, logId, integratedTime } = time.tlogEntry
  if (inclusionPromise === undefined) return undefined
  const log = trust.tlogs.find(({ logID }) => logID.equals(logId.keyId))
  return { Type: 'Tlog', URI: log?.baseURL ?? '', Timestamp: formatTime(new Date(Number(integratedTime) * 1000)) }
}

const formatTime = (time: Date): string => time.toISOString().replace('.000Z', 'Z')

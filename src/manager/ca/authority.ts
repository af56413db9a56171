/**
 * Creates the root CA and signs node certificates. It verifies the signature of a certificate request, and then uses
 * only the request's public key. All other fields come from the caller of `sign`.
 */
import 'reflect-metadata'
import { createPrivateKey, generateKeyPairSync, webcrypto, X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import * as x509 from '@peculiar/x509'
import { FIRST_POSSIBLE_DATE_MS } from '../../shared/base/dates.ts'
import { EssaimError, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import type { Random } from '../../shared/base/random.ts'
import { unitOfRole, type NodeRoleName } from '../../shared/peer/identity.ts'
import { importSigningKey } from './signing-key.ts'

x509.cryptoProvider.set(webcrypto)

const EC_P256 = { name: 'ECDSA', namedCurve: 'P-256' } as const
const SIGNING = { name: 'ECDSA', hash: 'SHA-256' } as const

/** As in swarm, much longer than the lifetime of any node certificate. */
const ROOT_LIFE_MS = 20 * 365 * 24 * 3_600_000
/** A fixed date. Otherwise a leader with a wrong clock could date the root in the future and lock out every node. */
const ROOT_BEGINNING = new Date('2000-01-01T00:00:00Z')
/** Certificates are valid from one hour before they are issued, because the clock of a joining node may be slow. */
const BACKDATE_MS = 3_600_000
/** Limit for a certificate request. Essaim's own requests have about 500 bytes. */
const MAX_CSR_BYTES = 16 * 1024

export interface RootMaterial {
  readonly certificatePem: string
  readonly keyPem: string
}

export interface LeafSubject {
  readonly nodeId: string
  readonly role: NodeRoleName
  readonly clusterId: string
}

/** Signs certificates: the root itself, or an external CA. */
export interface Signer {
  /** Returns a certificate as PEM, followed by intermediate certificates if there are any. */
  sign(csrPem: string, subject: LeafSubject, lifeMs: number): Promise<string>
}

export async function createRoot(
  components: { readonly random: Random },
  nowMs: number,
  name = 'swarm-ca',
): Promise<RootMaterial> {
  const keys = await webcrypto.subtle.generateKey(EC_P256, true, ['sign', 'verify'])
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    serialNumber: serialNumber(components.random),
    name: `CN=${name}`,
    notBefore: ROOT_BEGINNING,
    notAfter: new Date(Math.max(nowMs, FIRST_POSSIBLE_DATE_MS) + ROOT_LIFE_MS),
    keys,
    signingAlgorithm: SIGNING,
    extensions: [
      new x509.BasicConstraintsExtension(true, 1, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  })
  return { certificatePem: pem(certificate), keyPem: await privateKeyPem(keys.privateKey) }
}

/**
 * Returns a signer that uses the root's own key.
 *
 * @throws `invalid-root-ca` if the key does not match the certificate
 */
export async function rootSigner(
  components: { readonly random: Random; nowMs(): number },
  root: RootMaterial,
): Promise<Signer> {
  checkPair(root)
  const issuer = new x509.X509Certificate(root.certificatePem)
  const { key: signingKey, algorithm: signingAlgorithm } = await importSigningKey(root.keyPem)
  return {
    async sign(csrPem, subject, lifeMs) {
      const publicKey = await requestedKey(csrPem)
      const nowMs = components.nowMs()
      const certificate = await x509.X509CertificateGenerator.create({
        serialNumber: serialNumber(components.random),
        issuer: issuer.subjectName,
        subject: [{ O: [subject.clusterId] }, { OU: [unitOfRole(subject.role)] }, { CN: [subject.nodeId] }],
        notBefore: new Date(nowMs - BACKDATE_MS),
        notAfter: new Date(Math.min(nowMs + lifeMs, issuer.notAfter.getTime())),
        publicKey,
        signingKey,
        signingAlgorithm,
        extensions: await leafExtensions(publicKey, subject, issuer),
      })
      return pem(certificate)
    },
  }
}

export interface ApiLeaf {
  /** In DER. */
  readonly publicKey: Uint8Array
  readonly commonName: string
  /** Host names and addresses of a server. Without any, the certificate is only valid for a client. */
  readonly serverNames: readonly string[]
  readonly notAfterMs: number
}

/** Signs a certificate of the Engine API, for a user or a manager. `root` must not be the root of the nodes. */
export async function signApiLeaf(random: Random, root: RootMaterial, leaf: ApiLeaf): Promise<string> {
  const issuer = new x509.X509Certificate(root.certificatePem)
  const { key: signingKey, algorithm: signingAlgorithm } = await importSigningKey(root.keyPem)
  const names = leaf.serverNames.map((value) => ({ type: isIP(value) === 0 ? 'dns' : 'ip', value }) as const)
  const { serverAuth, clientAuth } = x509.ExtendedKeyUsage
  const certificate = await x509.X509CertificateGenerator.create({
    serialNumber: serialNumber(random),
    issuer: issuer.subjectName,
    subject: [{ CN: [leaf.commonName] }],
    notBefore: ROOT_BEGINNING,
    notAfter: new Date(Math.min(leaf.notAfterMs, issuer.notAfter.getTime())),
    publicKey: new x509.PublicKey(new Uint8Array(leaf.publicKey)),
    signingKey,
    signingAlgorithm,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([names.length > 0 ? serverAuth : clientAuth]),
      await authorityKeyIdentifier(issuer),
      ...(names.length > 0 ? [new x509.SubjectAlternativeNameExtension(names)] : []),
    ],
  })
  return pem(certificate)
}

/**
 * Checks that the key matches the certificate.
 *
 * @throws `invalid-root-ca`
 */
export function checkPair(root: RootMaterial): void {
  let fits = false
  try {
    fits = new X509Certificate(root.certificatePem).checkPrivateKey(createPrivateKey(root.keyPem))
  } catch (error) {
    throw invalidArgument('invalid-root-ca', `the CA certificate or its key cannot be read: ${messageOf(error)}`, {
      cause: error,
    })
  }
  if (!fits) throw invalidArgument('invalid-root-ca', 'the CA key does not belong to the CA certificate')
}

/**
 * Signs the next root with the current root, as an intermediate certificate. So nodes that trust only the current root
 * also accept certificates from the next one. The result has the name and key of the next root and expires with the
 * earlier of the two roots.
 *
 * @throws invalid-argument `invalid-root-ca` if the certificate and key are unreadable or do not match
 */
export async function crossSign(
  components: { readonly random: Random },
  root: RootMaterial,
  nextPem: string,
): Promise<string> {
  checkPair(root)
  const issuer = new x509.X509Certificate(root.certificatePem)
  const next = new x509.X509Certificate(nextPem)
  const { key: signingKey, algorithm: signingAlgorithm } = await importSigningKey(root.keyPem)
  const certificate = await x509.X509CertificateGenerator.create({
    serialNumber: serialNumber(components.random),
    issuer: issuer.subjectName,
    subject: next.subjectName,
    notBefore: ROOT_BEGINNING,
    notAfter: new Date(Math.min(next.notAfter.getTime(), issuer.notAfter.getTime())),
    publicKey: next.publicKey,
    signingKey,
    signingAlgorithm,
    extensions: [
      new x509.BasicConstraintsExtension(true, next.getExtension(x509.BasicConstraintsExtension)?.pathLength, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await subjectKeyIdentifier(next),
      await authorityKeyIdentifier(issuer),
    ],
  })
  return pem(certificate)
}

/**
 * Creates a request for an external CA to cross-sign a root whose key is available here.
 *
 * @throws invalid-argument `invalid-root-ca` if the certificate and key are unreadable or do not match
 */
export async function crossSignRequest(next: RootMaterial): Promise<string> {
  checkPair(next)
  const certificate = new x509.X509Certificate(next.certificatePem)
  const { key: privateKey, publicKey, algorithm: signingAlgorithm } = await importSigningKey(next.keyPem)
  const request = await x509.Pkcs10CertificateRequestGenerator.create({
    name: certificate.subjectName,
    keys: { privateKey, publicKey },
    signingAlgorithm,
    extensions: [
      new x509.BasicConstraintsExtension(
        true,
        certificate.getExtension(x509.BasicConstraintsExtension)?.pathLength,
        true,
      ),
    ],
  })
  return request.toString('pem')
}

/**
 * Returns the basic constraints of a certificate as hex. cfssl needs them as a separate field, because it ignores
 * extensions in the request.
 */
export function formatBasicConstraints(certificatePem: string): string {
  const certificate = new x509.X509Certificate(certificatePem)
  const extension =
    certificate.getExtension(x509.BasicConstraintsExtension) ??
    new x509.BasicConstraintsExtension(true, undefined, true)
  return Buffer.from(extension.value).toString('hex')
}

/**
 * Returns the key identifier that the certificate itself uses. CAs compute it in different ways, and OpenSSL compares
 * the exact bytes.
 */
async function subjectKeyIdentifier(certificate: x509.X509Certificate): Promise<x509.Extension> {
  const own = certificate.getExtension(x509.SubjectKeyIdentifierExtension)
  return own
    ? new x509.SubjectKeyIdentifierExtension(own.keyId)
    : x509.SubjectKeyIdentifierExtension.create(certificate.publicKey)
}

async function authorityKeyIdentifier(issuer: x509.X509Certificate): Promise<x509.Extension> {
  const own = issuer.getExtension(x509.SubjectKeyIdentifierExtension)
  return own
    ? new x509.AuthorityKeyIdentifierExtension(own.keyId)
    : x509.AuthorityKeyIdentifierExtension.create(issuer.publicKey)
}

async function leafExtensions(
  publicKey: x509.PublicKey,
  subject: LeafSubject,
  issuer: x509.X509Certificate,
): Promise<x509.Extension[]> {
  return [
    new x509.BasicConstraintsExtension(false, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature | x509.KeyUsageFlags.keyEncipherment, true),
    new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth, x509.ExtendedKeyUsage.clientAuth]),
    await x509.SubjectKeyIdentifierExtension.create(publicKey),
    await authorityKeyIdentifier(issuer),
    new x509.SubjectAlternativeNameExtension(subjectNames(subject).map((value) => ({ type: 'dns', value }))),
  ]
}

/** Returns the DNS names of a certificate: the role's and the node's, and for managers also the CA's. */
function subjectNames(subject: LeafSubject): readonly string[] {
  const names = [unitOfRole(subject.role), subject.nodeId]
  return subject.role === 'manager' && !names.includes('swarm-ca') ? [...names, 'swarm-ca'] : names
}

/**
 * Returns the public key of a request after its signature has been verified with that key.
 *
 * @throws `invalid-csr`
 */
export async function requestedKey(csrPem: string): Promise<x509.PublicKey> {
  if (csrPem.length > MAX_CSR_BYTES)
    throw invalidArgument('invalid-csr', 'the certificate signing request is too large')
  try {
    const request = new x509.Pkcs10CertificateRequest(csrPem)
    if (!isP256(request.publicKey)) throw invalidArgument('invalid-csr', 'the key of a node has to be ECDSA P-256')
    if (await request.verify()) return request.publicKey
  } catch (error) {
    if (error instanceof EssaimError) throw error
    throw invalidArgument('invalid-csr', `the certificate signing request cannot be read: ${messageOf(error)}`, {
      cause: error,
    })
  }
  throw invalidArgument('invalid-csr', 'the certificate signing request is not signed by its own key')
}

function isP256(key: x509.PublicKey): boolean {
  // The type comes from the browser's type library, which is not included here.
  const algorithm = key.algorithm as { readonly name?: string; readonly namedCurve?: string }
  return algorithm.name === 'ECDSA' && algorithm.namedCurve === 'P-256'
}

export interface KeyAndRequest {
  readonly privateKeyPem: string
  readonly csrPem: string
}

/**
 * Creates the request for a node's certificate. The CA uses only the key from the request.
 *
 * @param keyPem by default, a new key
 */
export async function createRequest(keyPem = createNodeKey()): Promise<KeyAndRequest> {
  const { key: privateKey, publicKey } = await importSigningKey(keyPem)
  const request = await x509.Pkcs10CertificateRequestGenerator.create({
    name: 'CN=node',
    keys: { privateKey, publicKey },
    signingAlgorithm: SIGNING,
  })
  return { privateKeyPem: keyPem, csrPem: request.toString('pem') }
}

function createNodeKey(): string {
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: EC_P256.namedCurve })
  return privateKey.export({ type: 'pkcs8', format: 'pem' }).toString()
}

async function privateKeyPem(key: webcrypto.CryptoKey): Promise<string> {
  const pkcs8 = Buffer.from(await webcrypto.subtle.exportKey('pkcs8', key))
  return createPrivateKey({ key: pkcs8, format: 'der', type: 'pkcs8' })
    .export({ type: 'pkcs8', format: 'pem' })
    .toString()
}

function pem(certificate: x509.X509Certificate): string {
  return `${certificate.toString('pem')}\n`
}

/** Returns a positive serial number of 19 bytes (RFC 5280 allows 20). */
function serialNumber(random: Random): string {
  const bytes = Buffer.from(random.bytes(19))
  bytes[0] = ((bytes[0] ?? 0) & 0x7f) | 0x01
  return bytes.toString('hex')
}

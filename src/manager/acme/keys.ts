/** Creates the keys of accounts and certificates, and certificate requests. */
// The X.509 library needs this import to run first.
import 'reflect-metadata'
import { createPrivateKey, createPublicKey, generateKeyPairSync } from 'node:crypto'
import { Pkcs10CertificateRequestGenerator, SubjectAlternativeNameExtension } from '@peculiar/x509'

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }

/** Returns a new ECDSA P-256 key as PEM. */
export function createKey(): string {
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: ALGORITHM.namedCurve })
  return privateKey.export({ type: 'pkcs8', format: 'pem' }).toString()
}

/** Returns a certificate request in DER. It has no common name, which could not be longer than 64 characters. */
export async function createRequest(domain: string, keyPem: string): Promise<Buffer> {
  const request = await Pkcs10CertificateRequestGenerator.create({
    keys: {
      privateKey: createPrivateKey(keyPem).toCryptoKey(ALGORITHM, false, ['sign']),
      publicKey: createPublicKey(keyPem).toCryptoKey(ALGORITHM, true, ['verify']),
    },
    signingAlgorithm: ALGORITHM,
    extensions: [new SubjectAlternativeNameExtension([{ type: 'dns', value: domain }])],
  })
  return Buffer.from(request.rawData)
}

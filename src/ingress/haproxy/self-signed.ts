/** Creates the certificate for names that have no other. Loaded on demand, because its library is large. */
import 'reflect-metadata'
import { KeyObject } from 'node:crypto'
import { X509CertificateGenerator } from '@peculiar/x509'

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }

/** Returns a new private key and its certificate, in PEM. No client trusts it, so its dates do not matter. */
export async function selfSignedPem(): Promise<string> {
  const keys = await crypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify'])
  const certificate = await X509CertificateGenerator.createSelfSigned({
    name: 'CN=Essaim self-signed certificate',
    notBefore: new Date('2025-01-01'),
    notAfter: new Date('2049-01-01'),
    signingAlgorithm: ALGORITHM,
    keys,
  })
  const key = KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' })
  return `${key.toString()}${certificate.toString('pem')}\n`
}

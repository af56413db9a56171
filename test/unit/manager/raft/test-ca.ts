/** A certificate authority for tests, made as the manager's is: ECDSA P-256, subjects O=cluster, OU=role, CN=node. */
import 'reflect-metadata'
import { webcrypto } from 'node:crypto'
import * as x509 from '@peculiar/x509'
import type { RaftCredentials } from '../../../../src/manager/raft/contract.ts'

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' } as const
const DAY_MS = 86_400_000

export interface TestCa {
  /** Set `organization` to issue a certificate that no correct authority would issue. */
  issue(nodeId: string, role: string, organization?: string): Promise<RaftCredentials>
}

export async function newTestCa(organization: string): Promise<TestCa> {
  x509.cryptoProvider.set(webcrypto as never)
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify'])
  const validity = { notBefore: new Date(Date.now() - DAY_MS), notAfter: new Date(Date.now() + DAY_MS) }
  const root = await x509.X509CertificateGenerator.createSelfSigned({
    serialNumber: '01',
    name: 'CN=test-ca',
    ...validity,
    signingAlgorithm: ALGORITHM,
    keys: keys as never,
    extensions: [new x509.BasicConstraintsExtension(true, 1, true)],
  })
  let serial = 1
  return {
    async issue(nodeId, role, subjectOrganization = organization) {
      serial += 1
      const own = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify'])
      const certificate = await x509.X509CertificateGenerator.create({
        serialNumber: serial.toString(16).padStart(2, '0'),
        subject: `O=${subjectOrganization},OU=${role},CN=${nodeId}`,
        issuer: root.subject,
        ...validity,
        signingAlgorithm: ALGORITHM,
        publicKey: own.publicKey as never,
        signingKey: keys.privateKey,
      })
      const pkcs8 = await webcrypto.subtle.exportKey('pkcs8', own.privateKey)
      const privateKey = x509.PemConverter.encode(pkcs8, 'PRIVATE KEY')
      return { ca: root.toString('pem'), certificate: certificate.toString('pem'), privateKey }
    },
  }
}

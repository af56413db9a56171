/** Creates node certificates with chosen dates, for swarms whose root CA the test has created. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { systemRandom } from '../../src/shared/base/ids.ts'
import { createRequest, rootSigner, type LeafSubject, type RootMaterial } from '../../src/manager/ca/authority.ts'
import { CertificateFiles, identityOfPem } from '../../src/manager/ca/index.ts'
import type { NodeCredentials } from '../../src/shared/peer/credentials.ts'
import type { TestHost } from './cluster.ts'

/** The CA backdates certificates by this time. */
const BACKDATE_MS = 3_600_000

const filesOf = (host: TestHost): CertificateFiles => new CertificateFiles(join(host.dataRoot, 'swarm/certificates'))

/** Reads the certificate on a node's disk. */
export const certificateOf = (host: TestHost): string =>
  readFileSync(join(host.dataRoot, 'swarm/certificates/swarm-node.crt'), 'utf8')

export async function issueFor(
  root: RootMaterial,
  subject: LeafSubject,
  life: { readonly fromMs: number; readonly toMs: number },
  keyPem?: string,
): Promise<NodeCredentials> {
  const issuedMs = life.fromMs + BACKDATE_MS
  const signer = await rootSigner({ random: systemRandom, nowMs: () => issuedMs }, root)
  const { csrPem, privateKeyPem } = await createRequest(keyPem)
  return {
    ca: root.certificatePem,
    certificate: await signer.sign(csrPem, subject, life.toMs - issuedMs),
    privateKey: privateKeyPem,
  }
}

/** Replaces the certificate of a stopped node by one with other dates, to simulate a long downtime. */
export async function redate(
  root: RootMaterial,
  host: TestHost,
  life: { readonly fromMs: number; readonly toMs: number },
): Promise<void> {
  const keyPem = readFileSync(join(host.dataRoot, 'swarm/certificates/swarm-node.key'), 'utf8')
  await filesOf(host).write(await issueFor(root, identityOfPem(certificateOf(host)), life, keyPem))
}

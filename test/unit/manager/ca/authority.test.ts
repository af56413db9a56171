import 'reflect-metadata'
import assert from 'node:assert/strict'
import { generateKeyPairSync, X509Certificate } from 'node:crypto'
import { before, describe, test } from 'node:test'
import * as x509 from '@peculiar/x509'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import {
  createRequest,
  createRoot,
  rootSigner,
  type RootMaterial,
  type Signer,
} from '../../../../src/manager/ca/authority.ts'
import { identityOfPem } from '../../../../src/manager/ca/index.ts'

const NOW_MS = Date.UTC(2026, 0, 1)
const DAY_MS = 24 * 3_600_000

describe('the certificate authority', () => {
  let root: RootMaterial
  let signer: Signer
  before(async () => {
    root = await createRoot({ random: systemRandom }, NOW_MS)
    signer = await rootSigner({ random: systemRandom, nowMs: () => NOW_MS }, root)
  })

  test('the certificate authority makes a root that is a CA with an ECDSA P-256 key, good for twenty years', () => {
    const certificate = new X509Certificate(root.certificatePem)
    assert.equal(certificate.ca, true)
    assert.equal(certificate.subject, 'CN=swarm-ca')
    assert.equal(certificate.publicKey.asymmetricKeyDetails?.namedCurve, 'prime256v1')
    assert.equal(certificate.verify(certificate.publicKey), true)
    assert.ok(certificate.validToDate.getTime() - NOW_MS > 19 * 365 * DAY_MS)
  })

  test('the certificate authority takes only the key from the request, and all other fields from the caller', async () => {
    const { csrPem, privateKeyPem } = await createRequest()
    const pem = await signer.sign(csrPem, { nodeId: 'node1', role: 'worker', clusterId: 'cluster1' }, 90 * DAY_MS)
    const certificate = new X509Certificate(pem)
    assert.deepEqual(identityOfPem(pem), { nodeId: 'node1', role: 'worker', clusterId: 'cluster1' })
    assert.equal(certificate.verify(new X509Certificate(root.certificatePem).publicKey), true)
    assert.equal(certificate.subjectAltName, 'DNS:swarm-worker, DNS:node1')
    assert.equal(certificate.validToDate.getTime(), NOW_MS + 90 * DAY_MS)
    assert.equal(certificate.ca, false)
    assert.ok(privateKeyPem.startsWith('-----BEGIN PRIVATE KEY-----'))
  })

  test("the certificate authority adds the CA's name to manager certificates only", async () => {
    const { csrPem } = await createRequest()
    const manager = new X509Certificate(
      await signer.sign(csrPem, { nodeId: 'm', role: 'manager', clusterId: 'c' }, DAY_MS),
    )
    assert.match(manager.subjectAltName ?? '', /DNS:swarm-manager, DNS:m, DNS:swarm-ca/)
  })

  test('the certificate authority issues no certificate that outlives the root', async () => {
    const { csrPem } = await createRequest()
    const pem = await signer.sign(csrPem, { nodeId: 'n', role: 'worker', clusterId: 'c' }, 100 * 365 * DAY_MS)
    assert.equal(new X509Certificate(pem).validTo, new X509Certificate(root.certificatePem).validTo)
  })

  test('the certificate authority refuses a request that is not signed by its own key', async () => {
    const [one, other] = await Promise.all([createRequest(), createRequest()])
    const forged = swapSignature(one.csrPem, other.csrPem)
    await assert.rejects(signer.sign(forged, { nodeId: 'n', role: 'worker', clusterId: 'c' }, DAY_MS), {
      code: 'invalid-csr',
    })
  })

  for (const [what, csr] of [
    ['an empty request', ''],
    ['a text that is no request', 'hello'],
    [
      'a request that is too large',
      `-----BEGIN CERTIFICATE REQUEST-----\n${'A'.repeat(20_000)}\n-----END CERTIFICATE REQUEST-----`,
    ],
  ] as const) {
    test(`the certificate authority refuses ${what}`, () =>
      assert.rejects(signer.sign(csr, { nodeId: 'n', role: 'worker', clusterId: 'c' }, DAY_MS), {
        code: 'invalid-csr',
      }))
  }

  test('the certificate authority refuses a key of another kind', async () => {
    const { privateKey, publicKey } = generateKeyPairSync('rsa', { modulusLength: 2048 })
    const algorithm = { name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256' }
    const keys = {
      privateKey: await crypto.subtle.importKey(
        'pkcs8',
        privateKey.export({ type: 'pkcs8', format: 'der' }),
        algorithm,
        true,
        ['sign'],
      ),
      publicKey: await crypto.subtle.importKey(
        'spki',
        publicKey.export({ type: 'spki', format: 'der' }),
        algorithm,
        true,
        ['verify'],
      ),
    }
    const request = await x509.Pkcs10CertificateRequestGenerator.create({
      name: 'CN=x',
      keys,
      signingAlgorithm: algorithm,
    })
    await assert.rejects(
      signer.sign(request.toString('pem'), { nodeId: 'n', role: 'worker', clusterId: 'c' }, DAY_MS),
      {
        code: 'invalid-csr',
        message: 'the key of a node has to be ECDSA P-256',
      },
    )
  })
})

/** Combines the key of one request with the signature of another. The signature is at the end of the DER. */
function swapSignature(csrPem: string, otherPem: string): string {
  const der = Buffer.from(csrPem.replaceAll(/-----.*-----|\s/g, ''), 'base64')
  const other = Buffer.from(otherPem.replaceAll(/-----.*-----|\s/g, ''), 'base64')
  // The last 32 bytes belong to the signature's value s, whatever the lengths of r and s.
  other.subarray(other.length - 32).copy(der, der.length - 32)
  return `-----BEGIN CERTIFICATE REQUEST-----\n${der.toString('base64')}\n-----END CERTIFICATE REQUEST-----\n`
}

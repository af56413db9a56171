import assert from 'node:assert/strict'
import { mkdtemp, readFile, rename, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { after, before, describe, test } from 'node:test'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { createRequest, createRoot, rootSigner } from '../../../../src/manager/ca/authority.ts'
import { CertificateFiles, newUnlockKey } from '../../../../src/manager/ca/index.ts'
import type { NodeCredentials } from '../../../../src/manager/rpc/index.ts'

async function newCredentials(): Promise<NodeCredentials> {
  const root = await createRoot({ random: systemRandom }, Date.now())
  const signer = await rootSigner({ random: systemRandom, nowMs: Date.now }, root)
  const { csrPem, privateKeyPem } = await createRequest()
  const certificate = await signer.sign(csrPem, { nodeId: 'n', role: 'manager', clusterId: 'c' }, 3_600_000)
  return { ca: root.certificatePem, certificate, privateKey: privateKeyPem }
}

describe('certificates on disk', () => {
  let parent = ''
  let dir = ''
  let files: CertificateFiles
  before(async () => {
    parent = await mkdtemp(path.join(tmpdir(), 'essaim-ms-certs-'))
    dir = path.join(parent, 'certificates')
    files = new CertificateFiles(dir)
  })
  after(() => rm(parent, { recursive: true, force: true }))

  test('a new node has no stored certificates', async () => assert.equal(await files.read(), undefined))

  test('stored certificates come back as they were written, readable by their owner only', async () => {
    const credentials = await newCredentials()
    await files.write(credentials)
    assert.deepEqual(await files.read(), credentials)
    assert.equal((await stat(dir)).mode & 0o777, 0o700)
    for (const name of ['swarm-node.key', 'swarm-node.crt', 'swarm-root-ca.crt']) {
      assert.equal((await stat(path.join(dir, name))).mode & 0o777, 0o600, name)
    }
  })

  test('the private key is encrypted when there is an unlock key', async () => {
    const credentials = await newCredentials()
    const unlockKey = newUnlockKey(systemRandom)
    await files.write(credentials, unlockKey)
    assert.match(await readFile(path.join(dir, 'swarm-node.key'), 'utf8'), /ENCRYPTED PRIVATE KEY/)
    await assert.rejects(files.read(), { code: 'swarm-locked' })
    await assert.rejects(files.read(newUnlockKey(systemRandom)), { code: 'swarm-locked' })
    assert.deepEqual(await files.read(unlockKey), credentials)
  })

  test('a crash between key and certificate leaves the pair from before', async () => {
    const [before, next] = await Promise.all([newCredentials(), newCredentials()])
    await files.write(before)
    const keyFile = path.join(dir, 'swarm-node.key')
    const kept = await readFile(keyFile, 'utf8')
    await files.write(next)
    await rename(keyFile, `${keyFile}.next`)
    await files.write(before)
    // Simulate an interrupted write: the new key and the previous key exist, but the certificate is still the old one.
    await rename(keyFile, `${keyFile}.previous`)
    await rename(`${keyFile}.next`, keyFile)
    assert.equal((await files.read())?.privateKey, kept)
  })

  test('a key that belongs to no certificate is named', async () => {
    const [one, other] = await Promise.all([newCredentials(), newCredentials()])
    await files.write({ ...one, privateKey: other.privateKey })
    await assert.rejects(files.read(), { code: 'certificate-mismatch' })
  })
})

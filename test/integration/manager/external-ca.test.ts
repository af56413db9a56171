/**
 * An external CA signs over HTTPS: the first certificate, certificates of joining nodes, and root rotations in both
 * directions.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { after, before, describe, test } from 'node:test'
import { ClusterSpec, NodeAvailability, type Cluster } from '../../../proto/gen/objects.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { systemRandom } from '../../../src/shared/base/ids.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { bootstrapCluster, type Bootstrapped } from '../../../src/daemon/manager/bootstrap.ts'
import { encodeSpec } from '../../../src/daemon/manager/configuration.ts'
import { createRequest } from '../../../src/manager/ca/authority.ts'
import { findIssuer, leadsTo, normalPem } from '../../../src/shared/base/certificate-chain.ts'
import { identityOfPem } from '../../../src/manager/ca/index.ts'
import { issuingRoot } from '../../../src/manager/ca/issuance.ts'
import { createCaHandlers } from '../../../src/manager/ca/service.ts'
import { createClusterHandlers } from '../../../src/manager/membership/index.ts'
import type { CallContext } from '../../../src/manager/rpc/contract.ts'
import { RotatingCredentials } from '../../../src/manager/rpc/index.ts'
import { createStore } from '../../../src/manager/store/index.ts'
import { CfsslSigner } from '../../kit/cfssl-signer.ts'
import { MemoryProposer } from '../../kit/memory-proposer.ts'

const CALL: CallContext = { caller: { kind: 'anonymous', address: '10.0.0.9:1' }, signal: new AbortController().signal }
const clock = systemClock({ keepAlive: false })

function externalCa(signer: CfsslSigner): ClusterSpec['externalCas'][number] {
  return { protocol: 'cfssl', url: signer.url, options: {}, caCertificatePem: signer.rootPem }
}

async function bootstrapped(spec: Partial<ClusterSpec>, directory: string): Promise<Bootstrapped> {
  const request = {
    kind: 'bootstrap',
    specBase64: encodeSpec(ClusterSpec.fromPartial(spec)),
    defaultAddressPool: [],
    subnetSize: 0,
    dataPathPort: 0,
    availability: NodeAvailability.ACTIVE,
  } as const
  return bootstrapCluster({ clock, random: systemRandom }, request, {
    address: '10.0.0.1:2377',
    certificatesDir: directory,
  })
}

async function serving(made: Bootstrapped) {
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  await store.update((view) => {
    view.create('cluster', made.cluster)
    view.create('node', made.node)
  })
  const credentials = new RotatingCredentials(made.credentials)
  const ca = createCaHandlers({
    store,
    clock,
    random: systemRandom,
    logger: silentLogger,
    credentials,
    managers: () => ({ managers: [] }),
    confirm: async () => undefined,
  })
  const handlers = createClusterHandlers({ store, clock, random: systemRandom, credentials })
  const cluster = (): Cluster => {
    const found = store.view((view) => view.cluster())
    if (!found) throw new Error('there is no cluster')
    return found
  }
  return {
    cluster,
    update: (change: Partial<ClusterSpec>) =>
      handlers.updateCluster(
        {
          version: cluster().meta?.version ?? 0,
          spec: ClusterSpec.fromPartial({ ...cluster().spec, ...change }),
          rotateManagerToken: false,
          rotateUnlockKey: false,
          rotateWorkerToken: false,
        },
        CALL,
      ),
    join: async () =>
      ca.issueCertificate(
        {
          csrPem: (await createRequest()).csrPem,
          token: cluster().rootCa?.joinTokens?.worker ?? '',
          availability: NodeAvailability.ACTIVE,
        },
        CALL,
      ),
  }
}

describe('an external CA', () => {
  let signer: CfsslSigner
  let directory = ''
  before(async () => {
    signer = await CfsslSigner.start('Example Root')
    directory = mkdtempSync(`${tmpdir()}/essaim-ext-`)
  })
  after(async () => {
    await signer[Symbol.asyncDispose]()
    rmSync(directory, { recursive: true })
  })

  test('an external CA signs for the first manager and for nodes that join, with the names that the swarm asks for', async () => {
    const made = await bootstrapped({ externalCas: [externalCa(signer)] }, directory)
    assert.equal(made.cluster.rootCa?.keyPem, '')
    assert.equal(made.cluster.rootCa?.certificatePem, normalPem(signer.rootPem))
    assert.deepEqual(identityOfPem(made.credentials.certificate), {
      nodeId: made.node.id,
      role: 'manager',
      clusterId: made.cluster.id,
    })
    const { join } = await serving(made)
    const issued = await join()
    assert.deepEqual(identityOfPem(issued.certificatePem), {
      nodeId: issued.nodeId,
      role: 'worker',
      clusterId: made.cluster.id,
    })
    assert.equal(leadsTo(issued.certificatePem, signer.rootPem), true)
    assert.deepEqual(signer.requests.at(-1)?.hosts, ['swarm-worker', issued.nodeId])
  })

  test('an external CA must return exactly the requested certificate', async () => {
    const { join } = await serving(await bootstrapped({ externalCas: [externalCa(signer)] }, directory))
    signer.subjectInstead = '/O=somebody/OU=swarm-manager/CN=intruder'
    try {
      await assert.rejects(join(), { code: 'external-ca-refused', message: /different subject/ })
    } finally {
      signer.subjectInstead = undefined
    }
    await join()
  })

  test('an external CA must not give a worker the privileges of a CA or the name of a manager', async (t) => {
    const { join } = await serving(await bootstrapped({ externalCas: [externalCa(signer)] }, directory))
    t.after(() => (signer.extensionsInstead = undefined))
    for (const extensions of ['basicConstraints=CA:TRUE\n', 'subjectAltName=DNS:swarm-manager\n']) {
      signer.extensionsInstead = extensions
      await assert.rejects(join(), { code: 'external-ca-refused', message: /the privileges of a CA or a manager/ })
    }
  })

  test('an external CA with an untrusted root is refused', async () => {
    await using other = await CfsslSigner.start('Other Root')
    await assert.rejects(
      bootstrapped({ externalCas: [{ ...externalCa(other), caCertificatePem: signer.rootPem }] }, directory),
      { code: 'external-ca-failed' },
    )
  })

  test("an external CA replaces the swarm's own root in a rotation, and its certificates are trusted immediately", async () => {
    const made = await bootstrapped({}, directory)
    const { update, cluster, join } = await serving(made)
    const requests = signer.requests.length
    await update({ externalCas: [externalCa(signer)], signingCaCertificatePem: signer.rootPem })
    assert.equal(cluster().rootCa?.rotation?.keyPem, '')
    assert.equal(cluster().spec?.signingCaCertificatePem, '', 'the spec keeps nothing that a later update would repeat')
    const issued = await join()
    assert.equal(signer.requests.length, requests + 1)
    assert.equal(issued.rootCaPem, made.credentials.ca, 'the old root is what nodes trust')
    assert.equal(leadsTo(issued.certificatePem, made.credentials.ca), true)
    assert.equal(findIssuer(issued.certificatePem, made.credentials.ca)?.subject.includes('Example Root'), true)
  })

  test("an external CA cross-signs the new root in a rotation to the swarm's own CA", async () => {
    const made = await bootstrapped({ externalCas: [externalCa(signer)] }, directory)
    const { update, cluster, join } = await serving(made)
    await update({ caForceRotate: 1 })
    assert.equal(signer.requests.at(-1)?.profile, 'CA')
    assert.notEqual(issuingRoot(cluster(), Date.now()).keyPem, '')
    const issued = await join()
    assert.equal(leadsTo(issued.certificatePem, signer.rootPem), true)
    assert.equal(signer.requests.at(-1)?.profile, 'CA', 'the certificate itself comes from the own root')
  })

  test('an external CA cannot hand over to another external CA', async () => {
    await using other = await CfsslSigner.start('Other Root')
    const { update } = await serving(await bootstrapped({ externalCas: [externalCa(signer)] }, directory))
    const change = { externalCas: [externalCa(signer), externalCa(other)], signingCaCertificatePem: other.rootPem }
    await assert.rejects(update(change), {
      message: 'rotating from one external CA to a different external CA is not supported',
    })
  })

  test('an external CA that does not respond cannot become the new or the only signer', async () => {
    const gone = await CfsslSigner.start('Gone Root')
    const ca = externalCa(gone)
    const rootPem = gone.rootPem
    await gone[Symbol.asyncDispose]()
    const own = await serving(await bootstrapped({}, directory))
    await assert.rejects(own.update({ externalCas: [ca], signingCaCertificatePem: rootPem }), {
      code: 'external-ca-missing',
      message: /corresponding to the desired CA certificate/,
    })
    assert.equal(own.cluster().rootCa?.rotation, undefined)
    const external = await serving(await bootstrapped({ externalCas: [externalCa(signer)] }, directory))
    await assert.rejects(external.update({ externalCas: [] }), {
      code: 'external-ca-missing',
      message: /corresponding to the current CA certificate/,
    })
  })

  test('an external CA can have its root key imported without a rotation', async () => {
    const { update, cluster, join } = await serving(
      await bootstrapped({ externalCas: [externalCa(signer)] }, directory),
    )
    await update({ signingCaCertificatePem: signer.rootPem, signingCaKeyPem: signer.rootKeyPem, externalCas: [] })
    assert.equal(cluster().rootCa?.rotation, undefined)
    const requests = signer.requests.length
    await join()
    assert.equal(signer.requests.length, requests, 'the managers sign from now on')
  })
})

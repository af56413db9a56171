// Needs: openssl
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { after, before, describe, test } from 'node:test'
import { connect, createServer } from 'node:tls'
import { Cluster, ClusterSpec, IssuanceState, Node, NodeRole, NodeState } from '../../../../proto/gen/objects.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import {
  createRequest,
  createRoot,
  crossSign,
  rootSigner,
  type RootMaterial,
} from '../../../../src/manager/ca/authority.ts'
import { findIssuer, leadsTo, normalPem, publicKeyOf } from '../../../../src/shared/base/certificate-chain.ts'
import { decideRoot } from '../../../../src/manager/ca/client/root.ts'
import { issuingRoot, trustRoot } from '../../../../src/manager/ca/issuance.ts'
import { changedRoot } from '../../../../src/manager/ca/root-change.ts'
import { planRoot } from '../../../../src/manager/ca/root-plan.ts'
import { createRootRotation } from '../../../../src/manager/ca/root-rotation.ts'
import { finishedRoot, PLACE_HELD_MS, MAX_ASKED, planRound } from '../../../../src/manager/ca/rotation-round.ts'
import { createStore, type Store } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

const NOW_MS = Date.now()
const YEAR_MS = 365 * 24 * 3_600_000
const parts = { random: systemRandom, nowMs: () => NOW_MS }
const SUBJECT = { nodeId: 'n1', role: 'manager', clusterId: 'c1' } as const

const newRoot = (nowMs = NOW_MS): Promise<RootMaterial> => createRoot(parts, nowMs)

async function leafOf(root: RootMaterial): Promise<{ readonly certificate: string; readonly privateKey: string }> {
  const { csrPem, privateKeyPem } = await createRequest()
  return {
    certificate: await (await rootSigner(parts, root)).sign(csrPem, SUBJECT, YEAR_MS),
    privateKey: privateKeyPem,
  }
}

function clusterOf(root: RootMaterial, change: Partial<ClusterSpec> = {}): Cluster {
  return Cluster.fromPartial({
    id: 'c1',
    spec: change,
    rootCa: { certificatePem: root.certificatePem, keyPem: root.keyPem, joinTokens: { worker: 'w', manager: 'm' } },
  })
}

/** Returns the handshake's error for the certificate when only `ca` is trusted, or 'trusted'. */
async function handshake(
  own: { readonly certificate: string; readonly privateKey: string },
  ca: string,
): Promise<string> {
  const server = createServer({ cert: own.certificate, key: own.privateKey }, (socket) => socket.end())
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  try {
    const { port } = server.address() as AddressInfo
    const socket = connect({
      host: '127.0.0.1',
      port,
      ca,
      rejectUnauthorized: false,
      checkServerIdentity: () => undefined,
    })
    await once(socket, 'secureConnect')
    const verdict = socket.authorized ? 'trusted' : String(socket.authorizationError)
    socket.destroy()
    return verdict
  } finally {
    server.close()
  }
}

describe('a cross-signed root', () => {
  let old: RootMaterial
  let directory = ''
  before(async () => {
    old = await newRoot()
    directory = mkdtempSync(path.join(tmpdir(), 'essaim-ca-'))
  })
  after(() => rmSync(directory, { recursive: true }))

  /** Creates a root with openssl, as a user would. */
  function opensslRoot(name: string, key: readonly string[]): RootMaterial {
    const keyFile = path.join(directory, `${name}.key`)
    const file = path.join(directory, `${name}.crt`)
    execFileSync(
      'openssl',
      [
        'req',
        '-x509',
        '-new',
        '-nodes',
        '-newkey',
        ...key,
        '-keyout',
        keyFile,
        '-out',
        file,
        '-days',
        '3650',
        '-subj',
        `/O=Example/CN=${name}`,
      ],
      { stdio: 'pipe' },
    )
    return { certificatePem: readFileSync(file, 'utf8'), keyPem: readFileSync(keyFile, 'utf8') }
  }

  const kinds: readonly (readonly [string, () => Promise<RootMaterial>])[] = [
    ['a root that Essaim has made', () => newRoot()],
    ['a root by openssl with P-384', async () => opensslRoot('p384', ['ec', '-pkeyopt', 'ec_paramgen_curve:P-384'])],
    ['a root by openssl with RSA', async () => opensslRoot('rsa', ['rsa:2048'])],
  ]
  for (const [what, make] of kinds) {
    test(`a cross-signed root makes certificates signed by ${what} valid under the old and the new root`, async () => {
      const next = await make()
      const leaf = await leafOf(next)
      const chained = { ...leaf, certificate: `${leaf.certificate}${await crossSign(parts, old, next.certificatePem)}` }
      assert.equal(await handshake(chained, old.certificatePem), 'trusted')
      assert.equal(await handshake(chained, next.certificatePem), 'trusted')
      assert.notEqual(await handshake(leaf, old.certificatePem), 'trusted', 'the intermediate is what does it')
      assert.notEqual(await handshake(chained, (await newRoot()).certificatePem), 'trusted')
      assert.equal(leadsTo(chained.certificate, old.certificatePem), true)
      assert.equal(leadsTo(chained.certificate, next.certificatePem), true)
      assert.equal(leadsTo(leaf.certificate, old.certificatePem), false)
      const issuer = findIssuer(chained.certificate, old.certificatePem)
      assert.deepEqual(issuer && publicKeyOf(issuer), publicKeyOf(new X509Certificate(next.certificatePem)))
      assert.equal(issuer?.subject, new X509Certificate(next.certificatePem).subject)
    })
  }

  test('a user-provided root can cross-sign its successor', async () => {
    const users = opensslRoot('users', ['rsa:2048'])
    const next = await newRoot()
    const leaf = await leafOf(next)
    const chained = { ...leaf, certificate: `${leaf.certificate}${await crossSign(parts, users, next.certificatePem)}` }
    assert.equal(await handshake(chained, users.certificatePem), 'trusted')
  })

  test('two rotations in a row lead back to the first root', async () => {
    const second = await newRoot()
    const third = await newRoot()
    const leaf = await leafOf(third)
    const chain = `${leaf.certificate}${await crossSign(parts, second, third.certificatePem)}${await crossSign(parts, old, second.certificatePem)}`
    for (const root of [old, second, third]) {
      assert.equal(await handshake({ ...leaf, certificate: chain }, root.certificatePem), 'trusted')
      assert.equal(leadsTo(chain, root.certificatePem), true)
    }
  })

  test('a leaf certificate is never accepted as an intermediate', async () => {
    const signer = await leafOf(old)
    const forged = await leafOf({ certificatePem: signer.certificate, keyPem: signer.privateKey })
    assert.equal(leadsTo(`${forged.certificate}${signer.certificate}`, old.certificatePem), false)
  })
})

describe('the effect of an update on the root', () => {
  let root: RootMaterial
  let other: RootMaterial
  before(async () => {
    root = await newRoot()
    other = await newRoot()
  })
  const spec = (change: Partial<ClusterSpec>): ClusterSpec => ClusterSpec.fromPartial(change)

  test('an update without CA settings does not change the root', () =>
    assert.deepEqual(planRoot(clusterOf(root), spec({}), NOW_MS), { kind: 'keep' }))
  test('a new ForceRotate value creates a new root', () =>
    assert.deepEqual(planRoot(clusterOf(root), spec({ caForceRotate: 1 }), NOW_MS), { kind: 'rotate', to: 'new' }))
  test('the same ForceRotate value rotates only once', () => {
    const cluster = Cluster.fromPartial({
      ...clusterOf(root),
      rootCa: { ...clusterOf(root).rootCa, lastForcedRotation: 1 },
    })
    assert.deepEqual(planRoot(cluster, spec({ caForceRotate: 1 }), NOW_MS), { kind: 'keep' })
  })
  test("an update with the user's own root rotates to that root", () => {
    const plan = planRoot(
      clusterOf(root),
      spec({ signingCaCertificatePem: `# mine\r\n${other.certificatePem}`, signingCaKeyPem: other.keyPem }),
      NOW_MS,
    )
    assert.deepEqual(plan, {
      kind: 'rotate',
      to: { certificatePem: normalPem(other.certificatePem), keyPem: other.keyPem },
    })
  })
  test('the current root cancels a running rotation', () => {
    const plan = planRoot(
      clusterOf(root),
      spec({ signingCaCertificatePem: root.certificatePem, signingCaKeyPem: root.keyPem }),
      NOW_MS,
    )
    assert.deepEqual(plan, { kind: 'return', keyPem: root.keyPem })
  })
  test('the target root of a running rotation only updates its key', () => {
    const base = clusterOf(root)
    const cluster = Cluster.fromPartial({
      ...base,
      rootCa: { ...base.rootCa, rotation: { certificatePem: other.certificatePem, keyPem: '', crossSignedPem: 'x' } },
    })
    assert.deepEqual(
      planRoot(cluster, spec({ signingCaCertificatePem: other.certificatePem, signingCaKeyPem: other.keyPem }), NOW_MS),
      { kind: 'rekey', keyPem: other.keyPem },
    )
  })

  const refused: readonly (readonly [string, () => Promise<Partial<ClusterSpec>>, RegExp])[] = [
    [
      'a key without a certificate',
      async () => ({ signingCaKeyPem: other.keyPem }),
      /the signing CA cert must also be provided/,
    ],
    [
      'what is no certificate',
      async () => ({ signingCaCertificatePem: 'x', signingCaKeyPem: 'y' }),
      /could not parse the desired CA certificate/,
    ],
    [
      'several certificates',
      async () => ({ signingCaCertificatePem: root.certificatePem + other.certificatePem, signingCaKeyPem: 'y' }),
      /cannot contain multiple certificates/,
    ],
    [
      'a leaf',
      async () => ({ signingCaCertificatePem: (await leafOf(other)).certificate, signingCaKeyPem: 'y' }),
      /has to be a self-signed CA certificate/,
    ],
    [
      'neither a key nor an external CA for it',
      async () => ({ signingCaCertificatePem: other.certificatePem }),
      /at least one valid, reachable external CA corresponding to the desired CA certificate/,
    ],
    [
      'the key of another',
      async () => ({ signingCaCertificatePem: other.certificatePem, signingCaKeyPem: root.keyPem }),
      /does not belong/,
    ],
    [
      'what is no key',
      async () => ({ signingCaCertificatePem: other.certificatePem, signingCaKeyPem: 'nonsense' }),
      /the CA key cannot be read/,
    ],
  ]
  for (const [what, change, message] of refused) {
    test(`${what} is refused`, async () =>
      assert.rejects(changedRoot(parts, clusterOf(root), spec(await change())), message))
  }

  test('a root that ends within the year is refused', async () => {
    const later = { ...parts, nowMs: () => NOW_MS + 19.5 * YEAR_MS }
    const change = spec({ signingCaCertificatePem: (await newRoot()).certificatePem, signingCaKeyPem: 'y' })
    await assert.rejects(changedRoot(later, clusterOf(root), change), /CA certificate expires too soon/)
  })

  test('a root that is created in 1970 is valid once the clock is right', async () => {
    const early = await newRoot(0)
    assert.equal(await handshake(await leafOf(early), early.certificatePem), 'trusted')
  })

  test('starting a rotation changes the signer, but not the trusted root', async () => {
    const cluster = clusterOf(root)
    const rootCa = await changedRoot(parts, cluster, spec({ caForceRotate: 1 }))
    const during = { ...cluster, rootCa }
    assert.equal(trustRoot(during), root.certificatePem)
    const issuing = issuingRoot(during, NOW_MS)
    assert.notEqual(issuing.certificatePem, root.certificatePem)
    const leaf = await leafOf(issuing)
    assert.equal(
      await handshake({ ...leaf, certificate: `${leaf.certificate}${issuing.chainPem}` }, trustRoot(during)),
      'trusted',
    )
  })

  test('a certificate leads to the last two roots only, however often the root was replaced', async () => {
    let cluster = clusterOf(root)
    const { certificate: certificatePem } = await leafOf(root)
    for (const caForceRotate of [1, 2, 3]) {
      const during = { ...cluster, rootCa: await changedRoot(parts, cluster, spec({ caForceRotate })) }
      const next = issuingRoot(during, NOW_MS).certificatePem
      const tls = { certIssuerPublicKey: publicKeyOf(new X509Certificate(next)) }
      const nodes = [Node.fromPartial({ certificate: { certificatePem }, description: { tls } })]
      cluster = { ...during, rootCa: finishedRoot(during, next, nodes, { random: systemRandom, nowMs: NOW_MS }) }
      assert.equal(issuingRoot(cluster, NOW_MS).chainPem, during.rootCa.rotation?.crossSignedPem)
    }
  })

  test('a second rotation before the first has ended starts from the root that all trust', async () => {
    const cluster = clusterOf(root)
    const once = { ...cluster, rootCa: await changedRoot(parts, cluster, spec({ caForceRotate: 1 })) }
    const twice = { ...once, rootCa: await changedRoot(parts, once, spec({ caForceRotate: 2 })) }
    const issuing = issuingRoot(twice, NOW_MS)
    assert.notEqual(issuing.certificatePem, issuingRoot(once, NOW_MS).certificatePem)
    const leaf = await leafOf(issuing)
    assert.equal(leadsTo(`${leaf.certificate}${issuing.chainPem}`, root.certificatePem), true)
  })
})

describe('a node that is offered a root certificate', () => {
  test('a node that is offered a root certificate keeps its own, adopts the one that its certificate leads to, renews for any other, and never returns', async () => {
    const old = await newRoot()
    const next = await newRoot()
    const strange = await newRoot()
    const leaf = await leafOf(next)
    const certificate = `${leaf.certificate}${await crossSign(parts, old, next.certificatePem)}`
    const before = { ca: old.certificatePem, certificate, privateKey: leaf.privateKey }
    assert.equal(decideRoot(before, ''), 'keep')
    assert.equal(decideRoot(before, old.certificatePem.replaceAll('\n', '\r\n')), 'keep')
    assert.equal(decideRoot(before, next.certificatePem), 'adopt')
    assert.equal(decideRoot(before, strange.certificatePem), 'renew')
    assert.equal(
      decideRoot({ ...before, ca: next.certificatePem }, old.certificatePem),
      'keep',
      'a manager that reads its log again comes by it',
    )
  })

  test('a node that is offered a root certificate does not regress by two roots either', async () => {
    const first = await newRoot()
    const second = await newRoot()
    const third = await newRoot()
    const leaf = await leafOf(third)
    const chain = [
      await crossSign(parts, second, third.certificatePem),
      await crossSign(parts, first, second.certificatePem),
    ]
    const own = { ...leaf, ca: third.certificatePem, certificate: [leaf.certificate, ...chain].join('') }
    assert.equal(decideRoot(own, first.certificatePem), 'keep')
  })
})

describe('a round of the rotation', () => {
  let next: RootMaterial
  before(async () => {
    next = await newRoot()
  })
  const rotation = () => ({ certificatePem: next.certificatePem, keyPem: '', crossSignedPem: '' })
  const node = (id: string, state: NodeState, rotated = false): Node =>
    Node.fromPartial({
      id,
      status: { state },
      description: {
        tls: {
          certIssuerPublicKey: rotated ? publicKeyOf(new X509Certificate(next.certificatePem)) : Buffer.from('old'),
        },
      },
    })

  test('a round of the root rotation asks only ready nodes with an old certificate', () => {
    const nodes = [
      node('a', NodeState.READY),
      node('b', NodeState.READY, true),
      node('c', NodeState.DOWN),
      Node.fromPartial({ id: 'd', status: { state: NodeState.READY } }),
    ]
    assert.deepEqual(planRound(rotation(), nodes, new Map(), 0), { ask: ['a', 'd'], converged: false })
  })
  test('a round of the root rotation waits for those that are down', () =>
    assert.equal(
      planRound(rotation(), [node('b', NodeState.READY, true), node('c', NodeState.DOWN)], new Map(), 0).converged,
      false,
    ))
  test('a round of the root rotation has converged when all have reported', () =>
    assert.deepEqual(planRound(rotation(), [node('b', NodeState.DOWN, true)], new Map(), 0), {
      ask: [],
      converged: true,
    }))
  test('a round of the root rotation asks a node again if it does not report in time', () => {
    const asked = new Map([['a', 1_000]])
    assert.deepEqual(planRound(rotation(), [node('a', NodeState.READY)], asked, 1_000 + PLACE_HELD_MS - 1).ask, [])
    assert.deepEqual(planRound(rotation(), [node('a', NodeState.READY)], asked, 1_000 + PLACE_HELD_MS).ask, ['a'])
  })
  test('a round of the root rotation limits the nodes that are asked at a time', () => {
    const nodes = Array.from({ length: 250 }, (_, at) => node(`n${String(at).padStart(3, '0')}`, NodeState.READY))
    const first = planRound(rotation(), nodes, new Map(), 0).ask
    assert.equal(first.length, MAX_ASKED)
    assert.equal(planRound(rotation(), nodes, new Map(first.map((id) => [id, 0])), 1).ask.length, 0)
  })
})

describe('the loop of the rotation', () => {
  const CLOCK_MS = Date.UTC(2026, 0, 1)

  async function setUp() {
    const clock = new ManualClock(CLOCK_MS)
    const proposer = new MemoryProposer()
    const store = createStore({ proposer, clock })
    proposer.attach(store)
    const components = { random: systemRandom, nowMs: () => clock.wallMs() }
    const root = await createRoot(components, clock.wallMs())
    const { certificate } = await leafOf(root)
    const cluster = clusterOf(root)
    await store.update((view) => {
      view.create('cluster', cluster)
      for (const [id, state] of [
        ['n1', NodeState.READY],
        ['n2', NodeState.DOWN],
      ] as const) {
        view.create(
          'node',
          Node.fromPartial({
            id,
            role: NodeRole.WORKER,
            status: { state },
            certificate: { state: IssuanceState.ISSUED, certificatePem: certificate },
          }),
        )
      }
    })
    const rootCa = await changedRoot(components, cluster, ClusterSpec.fromPartial({ caForceRotate: 1 }))
    const loop = () => createRootRotation({ store, clock, random: systemRandom, logger: silentLogger })
    return { clock, store, root, rootCa, loop, certificate }
  }

  const stateOf = (store: Store, id: string): IssuanceState | undefined =>
    store.view((view) => view.get('node', id)?.certificate?.state)
  /** Updates a node as its agent does in the next session. */
  async function report(store: Store, id: string, certificatePem: string): Promise<void> {
    const key = publicKeyOf(new X509Certificate(certificatePem))
    await store.update((view) => {
      const node = view.get('node', id)
      if (node)
        view.update('node', {
          ...node,
          status: { state: NodeState.READY, message: '', address: '', restartGraceMs: 0 },
          description: Node.fromPartial({ description: { tls: { certIssuerPublicKey: key } } }).description,
        })
    })
  }
  async function rounds(clock: ManualClock): Promise<void> {
    for (let at = 0; at < 4; at += 1) {
      await clock.advance(300)
      await new Promise((resolve) => setImmediate(resolve))
      await new Promise((resolve) => setImmediate(resolve))
    }
  }

  test('a rotation waits for the node that is away, is taken up by the next leader, and ends with new tokens', async () => {
    const { clock, store, root, rootCa, loop, certificate } = await setUp()
    const first = loop()
    await first.start()
    await rounds(clock)
    assert.equal(stateOf(store, 'n1'), IssuanceState.ISSUED, 'there is nothing to do yet')
    await store.update((view) => {
      const cluster = view.cluster()
      if (cluster) view.update('cluster', { ...cluster, rootCa })
    })
    await rounds(clock)
    assert.equal(stateOf(store, 'n1'), IssuanceState.ROTATE)
    assert.equal(stateOf(store, 'n2'), IssuanceState.ISSUED)
    await report(store, 'n1', rootCa.rotation?.certificatePem ?? '')
    await rounds(clock)
    await first.stop()
    assert.notEqual(
      store.view((view) => view.cluster()?.rootCa?.rotation),
      undefined,
    )

    const second = loop()
    await second.start()
    await report(store, 'n2', root.certificatePem)
    await rounds(clock)
    assert.equal(stateOf(store, 'n2'), IssuanceState.ROTATE, 'it is asked as soon as it is back')
    await report(store, 'n2', rootCa.rotation?.certificatePem ?? '')
    await rounds(clock)
    await second.stop()
    const ended = store.view((view) => view.cluster()?.rootCa)
    assert.equal(ended?.rotation, undefined)
    assert.equal(ended?.certificatePem, rootCa.rotation?.certificatePem)
    assert.equal(ended?.keyPem, rootCa.rotation?.keyPem)
    assert.match(ended?.joinTokens?.worker ?? '', /^SWMTKN-1-/)
    assert.deepEqual(ended?.retired, [
      {
        crossSignedPem: rootCa.rotation?.crossSignedPem,
        untilMs: new X509Certificate(certificate).validToDate.getTime(),
      },
    ])
    const late = store.view((view) => view.cluster())
    assert.ok(late)
    assert.equal(
      issuingRoot(late, CLOCK_MS).chainPem,
      rootCa.rotation?.crossSignedPem,
      'whoever trusts the old root is still understood',
    )
    assert.equal(issuingRoot(late, (ended?.retired[0]?.untilMs ?? 0) + 1).chainPem, '')
  })
})

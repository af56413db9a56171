/** The same pushes, pulls and lookups against the personalities of Docker Hub, GHCR, ECR and GitLab. */
// Needs: docker-registry
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { createImageResolver, type OtherManagers } from '../../../src/daemon/serve-api/image-resolver.ts'
import type { RegistryClient } from '../../../src/runtime/registry/client.ts'
import { RegistryConnections } from '../../../src/runtime/registry/connections.ts'
import { DEFAULT_REGISTRY_OPTIONS } from '../../../src/runtime/registry/index.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { HostedRegistry, loginOf } from '../../kit/hosted-registry.ts'
import { DOCKER_HUB, ECR_PUBLIC, failure, GHCR, GITLAB, PERSONALITIES } from '../../kit/registry-personalities.ts'
import type { Personality } from '../../kit/registry-personalities.ts'
import { createScratchArea, lines, openStore, pushBusybox, startRegistry } from './images-fixture.ts'

const place = createScratchArea()
after(() => place.leave())
const pusher = await openStore(place, 'pusher')
const connections = new RegistryConnections({ registry: DEFAULT_REGISTRY_OPTIONS, clock: systemClock() })
place.onLeave(() => connections.stop())
const auth = loginOf('developer')
const { signal } = new AbortController()
const NO_MANAGERS: OtherManagers = { peers: { askEach: async () => [] }, remoteEngine: () => assert.fail() }

async function start(personality: Personality): Promise<HostedRegistry> {
  const registry = await HostedRegistry.start(personality, (await startRegistry(place)).host)
  place.onLeave(() => registry[Symbol.dispose]())
  return registry
}

const push = (image: string): Promise<string> => pushBusybox(place, pusher, image, auth)

let nodes = 0
async function startNode(name = `node-${++nodes}`) {
  const { images } = await openStore(place, name)
  const resolver = createImageResolver(images, NO_MANAGERS)
  const lookUp = (image: string, login = {}) => resolver.resolve(image, btoa(JSON.stringify(login)), signal)
  return { images, lookUp }
}

for (const personality of PERSONALITIES) {
  const registry = await start(personality)
  const image = `${registry.host}/team/app:1`

  describe(personality.name, () => {
    test('a push and a pull survive a 429 at each step, and each request has a User-Agent', async () => {
      const token = personality.scheme === 'Bearer' ? [/^GET \/token/] : []
      registry.limitRateOnce(...token, /^POST/, /^PUT .*uploads/, /^PUT .*manifests/)
      const digest = await push(image)
      registry.limitRateOnce(...token, /^GET .*manifests/, /^GET .*blobs/)
      const { images } = await startNode()
      await images.pull(image, { auth })
      assert.equal(images.resolve(image).targetDigest, digest)
      assert.deepEqual(registry.mishaps, [])
      assert.deepEqual(new Set(registry.requests.map(({ agent }) => agent)), new Set(['essaim']))
    })

    test("an expired login is a refusal in the registry's words, also if the node has the tag", async () => {
      const { words } = personality.expiredLogin
      const expired = loginOf('expired')
      registry.expiredUsers.add(expired.username)
      const { images, lookUp } = await startNode()
      assert.match((await lookUp(image, expired)).refusal ?? '', words)
      await images.pull(image, { auth })
      assert.match((await lookUp(image, expired)).refusal ?? '', words)
      await assert.rejects(images.pull(image, { auth: expired }), words)
      await assert.rejects(images.push(image, { auth: expired }), words)
      await assert.rejects(images.login({ ...expired, serveraddress: registry.host }), words)
    })

    test('concurrent first requests all get authorised', async () => {
      const readTwice = (client: RegistryClient) => Promise.all([1, 2].map(() => client.tags('team/app')))
      assert.deepEqual(await connections.withClient(registry.host, 'pull', auth, readTwice), [['1'], ['1']])
    })

    test('a missing login is a refusal, and a missing tag is not', async () => {
      const { lookUp } = await startNode()
      assert.notEqual((await lookUp(image)).refusal, undefined)
      assert.deepEqual(await lookUp(`${registry.host}/team/app:absent`, auth), {})
    })

    test('a mistyped name does not make a client ask for a login', async () => {
      const mistyped = `${registry.host}/taem/app:1`
      await assert.rejects(pusher.images.pull(mistyped, { auth }), { class: 'not-found', message: /does not exist/ })
      await pusher.images.tag(image, mistyped)
      await assert.rejects(pusher.images.push(mistyped, { auth }), /denied|does not exist/)
    })

    test('a push uploads the layers that it may not mount, and does not repeat a manifest', async () => {
      const copy = `${registry.host}/team/copy:1`
      await pusher.images.tag(image, copy)
      registry.lockedRepositories.add('team/app')
      const progress = lines()
      await pusher.images.push(copy, { auth, progress: progress.sink })
      assert.ok(progress.statuses().includes('Pushed'))
      registry.requests.length = 0
      await pusher.images.push(copy, { auth })
      assert.deepEqual(
        registry.requests.filter(({ line }) => line.startsWith('PUT')),
        [],
      )
    })
  })
}

test("when Docker Hub's quota is used up, images that a node has still work, and others fail immediately", async () => {
  const registry = await start(DOCKER_HUB)
  const known = `${registry.host}/public/app:1`
  const other = `${registry.host}/public/app:2`
  const digest = await push(known)
  await push(other)
  const before = await startNode('restarted')
  await before.images.ensure(`${known}@${digest}`, { policy: 'missing' })
  await before.images.stop()

  registry.hasPullsLeft = false
  const { images, lookUp } = await startNode('restarted')
  assert.equal((await lookUp(known)).pinned?.reference, `${known}@${digest}`)
  await images.pull(known, {})
  registry.requests.length = 0
  const { refusal = '', isRateLimited } = await lookUp(other)
  assert.match(refusal, /^toomanyrequests: You have reached/)
  assert.equal(isRateLimited, true)
  assert.equal(registry.requests.filter(({ line }) => /^GET .*manifests/.test(line)).length, 1)
})

test('six concurrent lookups succeed at ECR Public, although that takes longer than a silent registry may', async () => {
  const registry = await start(ECR_PUBLIC)
  const { images, lookUp } = await startNode()
  const names = [1, 2, 3, 4, 5, 6].map((tag) => `${registry.host}/public/app:${tag}`)
  const [first = ''] = names
  await push(first)
  await images.pull(first, { auth })
  const digest = await push(first)
  for (const name of names) {
    await images.tag(first, name)
    await pusher.images.tag(first, name)
    await pusher.images.push(name, { auth })
  }
  const found = await Promise.all(names.map((name) => lookUp(name)))
  assert.deepEqual(
    found.map(({ pinned }) => pinned?.reference),
    names.map((name) => `${name}@${digest}`),
  )
})

test('a task whose version GitLab has deleted says how to get the current one', async () => {
  const registry = await start(GITLAB)
  const image = `${registry.host}/team/app:latest`
  const old = await push(image)
  await push(image)
  await registry.passDay()
  const { images } = await startNode()
  await assert.rejects(images.ensure(`${image}@${old}`, { policy: 'missing', auth }), {
    code: 'manifest-unknown',
    message: /deploy the stack with --pull, or update the service with --image \S+app:latest$/,
  })
})

describe('as with containerd', async () => {
  const registry = await start(GHCR)
  const image = `${registry.host}/team/app:1`

  test('a request is repeated after a broken connection or status 408', async () => {
    registry.mishaps.push({ on: /^PUT .*manifests/, reply: 'hang up' })
    const digest = await push(image)
    registry.mishaps.push({ on: /^GET .*manifests/, reply: { status: 408 } }, { on: /token/, reply: 'hang up' })
    assert.equal((await (await startNode()).lookUp(image, auth)).pinned?.reference, `${image}@${digest}`)
    assert.deepEqual(registry.mishaps, [])
  })

  test('an upload follows a redirect', async () => {
    registry.mishaps.push({ on: /^POST/, reply: { status: 307, headers: { location: '/v2/team/app/blobs/uploads/' } } })
    await push(image)
    assert.deepEqual(registry.mishaps, [])
  })

  test('a push fails if the registry stores another manifest', async () => {
    const headers = { 'docker-content-digest': `sha256:${'0'.repeat(64)}` }
    registry.mishaps.push({ on: /^PUT .*manifests/, reply: { status: 201, headers } })
    await assert.rejects(push(image), { code: 'wrong-digest' })
  })

  test('a missing token server or config is no missing tag', async () => {
    const { lookUp } = await startNode()
    for (const on of [/token/, /^GET .*blobs/]) {
      registry.mishaps.push({ on, reply: failure(404, 'NOT_FOUND', 'gone') })
      assert.deepEqual(await lookUp(image, auth), { outage: 'not found: gone' })
    }
  })
})

test('a push and a pull survive a 429 for every third request', async () => {
  const registry = await start(GHCR)
  registry.limitsEvery = 3
  const image = `${registry.host}/team/app:1`
  const digest = await push(image)
  const { images } = await startNode()
  await images.pull(image, { auth })
  assert.equal(images.resolve(image).targetDigest, digest)
})

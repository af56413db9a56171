/** Images from node to node. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type RequestListener, type ServerResponse } from 'node:http'
import { createServer as createServer2 } from 'node:http2'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { Agent } from 'undici'
import { hasCode, messageOf, permissionDenied, unavailable } from '../../../src/shared/base/errors.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { httpPeer, serveBlobs, type BlobSource } from '../../../src/runtime/registry/index.ts'
import { PeerSource } from '../../../src/runtime/registry/peer-source.ts'
import type { ContentBlob } from '../../../src/runtime/image/contract.ts'
import { imagesOfServices } from '../../../src/daemon/serve-api/service-images.ts'
import { eventually } from '../../kit/cluster.ts'
import { ManualClock } from '../../kit/manual-clock.ts'
import {
  createScratchArea,
  importBusybox,
  openStore,
  startRegistry,
  type Store,
  type ScratchArea,
} from './images-fixture.ts'

async function* stallAfterOneByte(): AsyncGenerator<Buffer> {
  yield Buffer.of(0)
  await new Promise(() => undefined)
}

describe('images from another node', () => {
  let place: ScratchArea
  let giver: Store
  let imageId: string
  let target: string
  let secret: string
  let origin: string
  const dispatcher = new Agent()
  const peer = (ticket: string, from = origin): BlobSource =>
    httpPeer({ name: 'node-a', origin: from, ticket, dispatcher: async () => dispatcher })

  before(async () => {
    place = createScratchArea()
    giver = await openStore(place, 'giver')
    imageId = await importBusybox(place, giver, 'demo/web:1', 200_000)
    target = giver.images.resolve('demo/web:1').targetDigest
    secret = giver.images.resolve(await importBusybox(place, giver, 'demo/secret:1')).targetDigest
    origin = await serve(giver)
    place.onLeave(() => dispatcher.destroy())
  })
  after(() => place.leave())

  /** Serves the store's images, and returns the server's origin. `content` replaces that of every blob. */
  async function serve({ images }: Store, content?: ContentBlob): Promise<string> {
    const listener = serveBlobs({
      images: {
        contentBlob: (digest) => content ?? images.contentBlob(digest),
        arrivingBlob: (targetDigest, digest) => images.arrivingBlob(targetDigest, digest),
        blobsUnder: (targetDigest) => images.blobsUnder(targetDigest),
        verifyBlob: (digest) => images.verifyBlob(digest),
      },
      clock: systemClock({ keepAlive: false }),
      logger: silentLogger,
      authorise: (ticket) =>
        ticket.startsWith('good:')
          ? Promise.resolve({ nodeId: ticket.split(' ')[1] ?? 'taker', targetDigest: ticket.slice(5, 76) })
          : Promise.reject(permissionDenied('bad-ticket', 'no')),
    })
    return await listen(listener)
  }

  async function listen(listener: RequestListener): Promise<string> {
    const server = createServer(listener)
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    place.onLeave(() => void server.close())
    const address = server.address()
    return `http://127.0.0.1:${typeof address === 'object' && address !== null ? address.port : 0}`
  }

  test('an image that no registry has comes from the node that has it, under the same digests', async () => {
    const taker = await openStore(place, 'taker')
    const image = await taker.images.ensure(`demo/web:1@${target}`, {
      policy: 'missing',
      peers: () => [peer(`good:${target}`)],
    })
    assert.equal(image.id, imageId)
    assert.equal(image.targetDigest, target)
    const rootfs = await taker.snapshots.prepareRootfs('c', image.id)
    taker.snapshots.mountRootfs(rootfs)
    assert.ok(taker.snapshots.isMounted('c'))
    await taker.snapshots.remove('c')
  })

  test('images pulled for tasks are removed when space is needed, unless they are in use, recently used or touched by a user', async () => {
    const taker = await openStore(place, 'collector')
    const fetch = (): Promise<unknown> =>
      taker.images.ensure(`demo/web:1@${target}`, { policy: 'missing', peers: () => [peer(`good:${target}`)] })
    await fetch()
    assert.equal(await taker.images.removeOldestOfTasks(0), undefined, 'just used')
    taker.users.set(imageId, [{ containerId: 'c', running: false }])
    assert.equal(await taker.images.removeOldestOfTasks(Infinity), undefined, 'a container has it')
    taker.users.clear()
    assert.equal(await taker.images.removeOldestOfTasks(Infinity), imageId)
    assert.equal(taker.images.list({ all: true, filters: new Map() }).length, 0)
    await fetch()
    await taker.images.tag(imageId, 'mine:1')
    assert.equal(await taker.images.removeOldestOfTasks(Infinity), undefined, 'a user has tagged it')
  })

  test('a prune on a manager that cannot list the services keeps an image that no registry has', async () => {
    const { images } = await openStore(place, 'pruner')
    await images.ensure(`demo/web:1@${target}`, { policy: 'missing', peers: () => [peer(`good:${target}`)] })
    const countAfterPrune = async (code: string) => {
      const swarm = { manager: { resumed: () => Promise.resolve() } } as unknown as Parameters<
        typeof imagesOfServices
      >[0]
      const control = { listServices: () => Promise.reject(unavailable(code, 'no services')) }
      await images.prune(new Map([['dangling', ['false']]]), await imagesOfServices(swarm, control, images))
      return images.list({ all: true, filters: new Map() }).length
    }
    assert.equal(await countAfterPrune('no-leader'), 1)
    assert.equal(await countAfterPrune('not-a-manager'), 0)
  })

  test('the image of an old release first loses its unpacked layers, which return when a container needs them', async () => {
    const first = await openStore(place, 'packer')
    const fetch = ({ images }: Store) =>
      images.ensure(`demo/web:1@${target}`, { policy: 'missing', peers: () => [peer(`good:${target}`)] })
    await fetch(first)
    const { Size } = first.images.inspect(imageId)
    const whole = first.images.usage().LayersSize
    assert.equal(first.images.spare.packOldest(), false, 'no leader has called it spare')
    first.images.spare.set([target])
    assert.equal((await first.images.prune(new Map([['dangling', ['false']]]), [target])).SpaceReclaimed, Size)
    await first.images.stop()

    const second = await openStore(place, 'packer')
    const { images, snapshots } = second
    assert.deepEqual([images.usage().LayersSize, images.inspect(imageId).Size], [whole - Size, Size])
    assert.deepEqual((await images.check(new AbortController().signal)).Findings, [])
    snapshots.mountRootfs(await snapshots.prepareRootfs('c', imageId))
    assert.equal(images.usage().LayersSize, whole)
    images.spare.set([target])
    assert.equal(images.spare.packOldest(), false, 'a container has it')
    await snapshots.remove('c')
    assert.equal(await images.spare.removeOldest(), true)
    assert.equal(images.usage().LayersSize, 0)

    await fetch(second)
    await images.tag(imageId, 'mine:1')
    assert.equal(await images.spare.removeOldest(), false, 'a user has tagged it')
  })

  test('a ticket grants access only to the blobs of its image, and an invalid one to none', async () => {
    await assert.rejects(peer(`good:${target}`).open(secret, { start: 0 }), /does not have/)
    await assert.rejects(peer('forged').open(target, { start: 0 }), /does not accept the ticket/)
    await assert.rejects(
      httpPeer({ name: 'n', origin, ticket: '', dispatcher: async () => dispatcher }).open(target, { start: 0 }),
      /ticket/,
    )
    const taker = await openStore(place, 'refused')
    await assert.rejects(
      taker.images.ensure(`127.0.0.1:1/demo/web@${target}`, { policy: 'missing', peers: () => [peer('forged')] }),
      /node-a does not accept the ticket .*; from the registry: .*connection refused/,
    )
  })

  test('the next node is tried when a node fails or sends wrong data', async () => {
    const honest = peer(`good:${target}`)
    const lying: BlobSource = {
      name: 'liar',
      open: async (digest, options) => {
        const { body, size } = await honest.open(digest, options)
        const content = Buffer.concat((await body.toArray()) as Buffer[])
        if (content.length > 10_000) content[5_000] = (content[5_000] ?? 0) ^ 1
        return { body: Readable.from([content], { objectMode: false }), size }
      },
    }
    const taker = await openStore(place, 'lied-to')
    const image = await taker.images.ensure(`demo/web@${target}`, { policy: 'missing', peers: () => [lying, honest] })
    assert.equal(image.id, imageId)
  })

  const largestBlob = (): string =>
    giver.images.blobsUnder(target).find((digest) => giver.images.contentBlob(digest).size > 1e5)!

  /**
   * Returns a new server of the giver, as `nodeId` sees it. It has sent the layer to `first` and `second`.
   *
   * @param isBusy these two transfers never end
   */
  async function referringPeer(nodeId: string, firstOrigin: string, isBusy = false): Promise<BlobSource> {
    const { size } = giver.images.contentBlob(largestBlob())
    const stalled: ContentBlob = { size, open: () => Readable.from(stallAfterOneByte()) }
    const from = await serve(giver, isBusy ? stalled : undefined)
    const as = (id: string): BlobSource =>
      httpPeer({
        name: 'giver',
        origin: from,
        originOf: () => firstOrigin,
        ticket: `good:${target} ${id}`,
        dispatcher: async () => dispatcher,
      })
    for (const id of ['first', 'second']) {
      const { body } = await as(id).open(largestBlob(), { start: 0, passesOn: true })
      if (isBusy) body.on('error', () => undefined)
      else await body.toArray()
    }
    return as(nodeId)
  }

  test('a node passes a layer on while it arrives, but only to holders of a ticket for that image', async () => {
    const layer = largestBlob()
    const honest = peer(`good:${target}`)
    const hasAsked = Promise.withResolvers<undefined>()
    const mayContinue = Promise.withResolvers<undefined>()
    const paused: BlobSource = {
      name: 'paused',
      async open(digest, request) {
        if (digest === layer) await (hasAsked.resolve(undefined), mayContinue.promise)
        return honest.open(digest, request)
      },
    }
    const first = await openStore(place, 'first')
    const fetching = first.images.ensure(`demo/web@${target}`, { policy: 'missing', peers: () => [paused] })
    await hasAsked.promise
    const firstOrigin = await serve(first)
    await assert.rejects(peer(`good:${secret}`, firstOrigin).open(layer, { start: 0 }), /does not have/)
    await assert.rejects(peer(`good:${target}`, firstOrigin).open(target, { start: 0 }), /does not have/)
    const arriving = first.images.arrivingBlob(target, layer)?.open(10).toArray()
    const opening = (await referringPeer('third', firstOrigin)).open(layer, { start: 0, passesOn: true })
    mayContinue.resolve(undefined)
    const { body, isPassedOn } = await opening
    const whole = readFileSync(join(giver.dataRoot, 'content/sha256', layer.slice('sha256:'.length)))
    assert.ok(isPassedOn)
    assert.ok(Buffer.concat(await body.toArray()).equals(whole))
    assert.ok(Buffer.concat((await arriving) ?? []).equals(whole.subarray(10)))
    await fetching
    assert.equal(first.images.arrivingBlob(target, layer), undefined)
  })

  const HOSTILE: Record<string, (size: number) => RequestListener> = {
    'sends other bytes': (size) => (_, response) =>
      response.writeHead(200, { 'content-length': size }).end(Buffer.alloc(size)),
    'sends another length': () => (_, response) => response.writeHead(200, { 'content-length': 1 }).end('x'),
    'breaks off': (size) => (_, response) =>
      response.writeHead(200, { 'content-length': size }).write('x', () => response.destroy()),
    refuses: () => (_, response) => response.writeHead(403).end(),
    'refers in a circle': () => (_, response) => response.writeHead(307, { 'essaim-node': 'first' }).end(),
  }
  for (const [index, [what, createListener]] of Object.entries(HOSTILE).entries())
    test(`a node that should pass a layer on ${what}: the layer comes from the node that has the image`, async () => {
      let requests = 0
      const listener = createListener(giver.images.contentBlob(largestBlob()).size)
      const counting: RequestListener = (...asked) => {
        requests += 1
        listener(...asked)
      }
      const source = await referringPeer('third', await listen(counting))
      const taker = await openStore(place, `misled${index}`)
      const image = await taker.images.ensure(`127.0.0.1:1/web@${target}`, { policy: 'missing', peers: () => [source] })
      assert.equal(image.id, imageId)
      assert.ok(requests > 0)
    })

  for (const isBusy of [false, true])
    test(`the rest of a slow layer comes from ${isBusy ? 'the same node while the source is busy' : 'the source'}`, async () => {
      const { size, open } = giver.images.contentBlob(largestBlob())
      const whole = Buffer.concat(await open(0).toArray())
      const clock = new ManualClock()
      const slowResponse = Promise.withResolvers<ServerResponse>()
      const slowOrigin = await listen((_, response) => {
        response.writeHead(200, { 'content-length': size }).write(whole.subarray(0, 10))
        slowResponse.resolve(response)
      })
      const source = await referringPeer('third', slowOrigin, isBusy)
      const layer = { digest: largestBlob(), size, mediaType: '' }
      const asked: Promise<unknown>[] = []
      const watched: BlobSource = {
        name: source.name,
        open(digest, request) {
          const opening = source.open(digest, request)
          if (request.start > 0) asked.push(opening.catch(messageOf))
          return opening
        },
      }
      const { body } = await new PeerSource(watched, { clock, logger: silentLogger, signal: undefined }).blob(layer)(0)
      const chunks: Buffer[] = []
      body.on('data', (chunk: Buffer) => chunks.push(chunk))
      const ended = once(body, 'end')
      await once(body, 'data')
      await clock.advance(10_000)
      const response = await slowResponse.promise
      response.write(whole.subarray(10, 20))
      const outcome = await eventually('the caller to ask the source', async () => await asked[0])
      if (isBusy) {
        assert.match(String(outcome), /responded with 503/)
        response.end(whole.subarray(20))
      }
      await ended
      assert.ok(Buffer.concat(chunks).equals(whole))
    })

  test('a node whose copy is corrupt reports it, and repairs it from the registry', async () => {
    const registry = await startRegistry(place)
    const name = `${registry.host}/demo/rotten:1`
    const pusher = await openStore(place, 'rotten-pusher')
    await importBusybox(place, pusher, name, 200_000)
    await pusher.images.push(name, {})
    const rotten = await openStore(place, 'rotten')
    await rotten.images.pull(name, {})
    const digest = rotten.images.resolve(name).targetDigest
    const layer = rotten.images
      .blobsUnder(digest)
      .reduce((a, b) => (rotten.images.contentBlob(a).size > rotten.images.contentBlob(b).size ? a : b))
    const file = join(rotten.dataRoot, 'content/sha256', layer.slice('sha256:'.length))
    const whole = readFileSync(file)
    const content = Buffer.from(whole)
    content[content.length >> 1] = (content[content.length >> 1] ?? 0) ^ 1
    writeFileSync(file, content)

    const from = await serve(rotten)
    const taker = await openStore(place, 'rotten-taker')
    const fetch = (): Promise<unknown> =>
      taker.images.ensure(`127.0.0.1:1/demo/rotten@${digest}`, {
        policy: 'missing',
        peers: () => [peer(`good:${digest}`, from)],
      })
    const reason = `node-a had a corrupt copy of ${layer}, which is deleted; from the registry: `
    const isReason = (error: unknown): boolean => hasCode(error, 'image-damaged') && error.message.startsWith(reason)
    await assert.rejects(fetch(), isReason)
    const deadlineMs = performance.now() + 60_000
    while (!existsSync(file) && performance.now() < deadlineMs) await delay(20)
    assert.equal(await rotten.images.verifyBlob(layer), true)
    rmSync(file)
    await assert.rejects(fetch(), isReason, 'as long as it is missing')
    writeFileSync(file, whole)
    await fetch()
  })

  test('an unresponsive node is retried with its latest details', async () => {
    const silent: BlobSource = {
      name: 'busy',
      open: () => Promise.reject(unavailable('peer-not-ready', 'its address is not known yet')),
    }
    const sources = [silent, silent, peer(`good:${target}`)]
    const taker = await openStore(place, 'patient')
    const image = await taker.images.ensure(`127.0.0.1:1/demo/web@${target}`, {
      policy: 'missing',
      peers: () => sources.splice(0, 1),
    })
    assert.equal(image.id, imageId)
  })

  test('a full disk ends the transfer with an error, without retries or leftovers', async () => {
    const disk = join(place.directory, 'small')
    mkdirSync(disk)
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=3m', 'tmpfs', disk])
    place.onLeave(() => void execFileSync('umount', ['-l', disk]))
    const taker = await openStore(place, 'small')
    const other: BlobSource = { name: 'other', open: () => assert.fail('asked in vain') }
    const fetched = taker.images.ensure(`127.0.0.1:1/demo/web@${target}`, {
      policy: 'missing',
      peers: () => [peer(`good:${target}`), other],
    })
    await assert.rejects(
      fetched,
      (error) => hasCode(error, 'no-space') && /no space left on device/.test(error.message),
    )
    for (const directory of ['content/ingest', 'content/sha256', 'overlay2/layers', 'overlay2/unfinished'])
      assert.deepEqual(readdirSync(join(taker.dataRoot, directory)), [], directory)
  })

  test('range requests start at the requested offset', async () => {
    const { body, size } = await peer(`good:${target}`).open(imageId, { start: 10 })
    const rest = Buffer.concat((await body.toArray()) as Buffer[])
    assert.equal(rest.length, size - 10)
    const whole = Buffer.concat((await giver.images.contentBlob(imageId).open().toArray()) as Buffer[])
    assert.deepEqual(rest, whole.subarray(10))
  })

  test('the listener serves HTTP/2 as well', async () => {
    const server = createServer2(
      serveBlobs({
        images: giver.images,
        logger: silentLogger,
        clock: systemClock(),
        authorise: () => Promise.resolve({ nodeId: 'taker', targetDigest: target }),
      }),
    )
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    const address = server.address()
    const { connect } = await import('node:http2')
    const client = connect(`http://127.0.0.1:${typeof address === 'object' && address !== null ? address.port : 0}`)
    try {
      const stream = client.request({ ':path': `/v1/blobs/${imageId}`, authorization: 'Essaim-Ticket x' })
      const [headers] = (await once(stream, 'response')) as [Record<string, unknown>]
      assert.equal(headers[':status'], 200)
      assert.equal(Buffer.concat((await stream.toArray()) as Buffer[]).length, giver.images.contentBlob(imageId).size)
    } finally {
      client.close()
      server.close()
    }
  })
})

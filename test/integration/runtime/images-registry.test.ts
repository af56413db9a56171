/** Pull, push and registry queries, against Debian's docker-registry. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createSign, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { copyFileSync, mkdirSync, readFileSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer, request as forward, type IncomingMessage, type ServerResponse } from 'node:http'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { hasCode } from '../../../src/shared/base/errors.ts'
import { RegistryConnections } from '../../../src/runtime/registry/connections.ts'
import { DEFAULT_REGISTRY_OPTIONS } from '../../../src/runtime/registry/endpoints.ts'
import {
  freePort,
  htpasswd,
  importBusybox,
  lines,
  openStore,
  pemBody,
  selfSigned,
  startRegistry,
  createScratchArea,
  type Registry,
  type Store,
  type ScratchArea,
} from './images-fixture.ts'

describe('a plain registry on loopback', () => {
  let place: ScratchArea
  let registry: Registry
  let pusher: Store
  let pushed: string

  before(async () => {
    place = createScratchArea()
    registry = await startRegistry(place)
    pusher = await openStore(place, 'pusher')
    pushed = await importBusybox(place, pusher, `${registry.host}/demo/web:1`, 300_000)
  })
  after(() => place.leave())

  test('an image is pushed, known by its digest, and pulled as the same image', async () => {
    const push = lines()
    await pusher.images.push(`${registry.host}/demo/web:1`, { progress: push.sink })
    assert.match(push.statuses()[0] ?? '', /^The push refers to repository \[127\.0\.0\.1:\d+\/demo\/web\]$/)
    assert.ok(push.statuses().includes('Pushed'))
    const digest = /^1: digest: (sha256:[a-f0-9]{64}) size: \d+$/.exec(push.statuses().at(-2) ?? '')?.[1]
    assert.ok(digest !== undefined)
    assert.deepEqual(pusher.images.resolve(pushed).repoDigests, [`${registry.host}/demo/web@${digest}`])

    const puller = await openStore(place, 'puller')
    const pull = lines()
    await puller.images.pull(`${registry.host}/demo/web:1`, { progress: pull.sink })
    const statuses = pull.statuses()
    assert.equal(statuses[0], 'Pulling from demo/web')
    for (const status of [
      'Pulling fs layer',
      'Downloading',
      'Verifying Checksum',
      'Download complete',
      'Extracting',
      'Pull complete',
      `Digest: ${digest}`,
    ]) {
      assert.ok(statuses.includes(status), `no "${status}" in ${statuses.join(', ')}`)
    }
    assert.equal(statuses.at(-1), `Status: Downloaded newer image for ${registry.host}/demo/web:1`)
    const image = puller.images.resolve(`${registry.host}/demo/web:1`)
    assert.equal(image.id, pushed)
    assert.equal(image.targetDigest, digest)
    const rootfs = await puller.snapshots.prepareRootfs('c1', image.id)
    puller.snapshots.mountRootfs(rootfs)
    assert.equal(readFileSync(join(rootfs.merged, 'etc/marker'), 'utf8'), `${registry.host}/demo/web:1`)
    await puller.snapshots.remove('c1')

    const again = lines()
    await puller.images.pull(`${registry.host}/demo/web@${digest}`, { progress: again.sink })
    assert.ok(again.statuses().includes('Already exists'))
    const upToDate = lines()
    await puller.images.pull(`${registry.host}/demo/web:1`, { progress: upToDate.sink })
    assert.equal(upToDate.statuses().at(-1), `Status: Image is up to date for ${registry.host}/demo/web:1`)
  })

  test('a second push skips existing layers, and another repository mounts them', async () => {
    await pusher.images.push(`${registry.host}/demo/web:1`, {})
    const second = lines()
    await pusher.images.push(`${registry.host}/demo/web:1`, { progress: second.sink })
    assert.ok(second.statuses().includes('Layer already exists'))
    await pusher.images.tag(pushed, `${registry.host}/other/web:2`)
    const mounted = lines()
    await pusher.images.push(`${registry.host}/other/web:2`, { progress: mounted.sink })
    assert.ok(mounted.statuses().includes('Mounted from demo/web'), mounted.statuses().join(', '))
    execFileSync('skopeo', ['inspect', '--tls-verify=false', `docker://${registry.host}/other/web:2`])
  })

  test('what skopeo pushes as Docker schema 2 and as a multi-platform list is pulled for this platform', async () => {
    const archive = join(place.directory, 'saved.tar')
    const saved = await pusher.images.save([`${registry.host}/demo/web:1`], {})
    writeFileSync(archive, Buffer.concat((await saved.toArray()) as Buffer[]))
    const source = `docker-archive:${archive}:${registry.host}/demo/web:1`
    execFileSync(
      'skopeo',
      ['copy', '--dest-tls-verify=false', '--format', 'v2s2', source, `docker://${registry.host}/schema2:1`],
      { stdio: 'ignore' },
    )
    const puller = await openStore(place, 'formats')
    await puller.images.pull(`${registry.host}/schema2:1`, {})
    assert.equal(
      puller.images.inspect(`${registry.host}/schema2:1`).Descriptor?.mediaType,
      'application/vnd.docker.distribution.manifest.v2+json',
    )

    const manifest = execFileSync('skopeo', [
      'inspect',
      '--raw',
      '--tls-verify=false',
      `docker://${registry.host}/schema2:1`,
    ])
    const digest = puller.images.resolve(`${registry.host}/schema2:1`).manifestDigest
    const entry = (os: string, architecture: string): object => ({
      mediaType: 'application/vnd.docker.distribution.manifest.v2+json',
      digest,
      size: manifest.length,
      platform: { os, architecture },
    })
    const list = JSON.stringify({
      schemaVersion: 2,
      mediaType: 'application/vnd.docker.distribution.manifest.list.v2+json',
      manifests: [entry('linux', 's390x'), entry('linux', process.arch === 'x64' ? 'amd64' : 'arm64')],
    })
    execFileSync(
      'curl',
      [
        '-sf',
        '-X',
        'PUT',
        '-H',
        'Content-Type: application/vnd.docker.distribution.manifest.list.v2+json',
        '--data-binary',
        '@-',
        `http://${registry.host}/v2/schema2/manifests/multi`,
      ],
      { input: list },
    )
    await puller.images.pull(`${registry.host}/schema2:multi`, {})
    const image = puller.images.resolve(`${registry.host}/schema2:multi`)
    assert.equal(image.manifestDigest, digest)
    assert.notEqual(image.targetDigest, digest)
    assert.deepEqual([...puller.images.blobsUnder(image.targetDigest)].sort().includes(image.id), true)
    await assert.rejects(
      puller.images.pull(`${registry.host}/schema2:multi`, { platform: 'linux/riscv64' }),
      /no matching manifest for linux\/riscv64 in the manifest list entries/,
    )
    const inspected = await puller.images.distribution(`${registry.host}/schema2:multi`, {})
    assert.equal(inspected.Platforms?.length, 2)
  })

  test('all tags of a repository are pulled', async () => {
    await pusher.images.tag(pushed, `${registry.host}/many:a`)
    await pusher.images.tag(pushed, `${registry.host}/many:b`)
    await pusher.images.push(`${registry.host}/many`, { allTags: true })
    const puller = await openStore(place, 'tags')
    await puller.images.pull(`${registry.host}/many`, { allTags: true })
    assert.deepEqual(puller.images.resolve(`${registry.host}/many:b`).repoTags, [
      `${registry.host}/many:a`,
      `${registry.host}/many:b`,
    ])
  })

  test('unknown tags, unknown repositories and absent registries are distinguished', async () => {
    await pusher.images.push(`${registry.host}/demo/web:1`, {})
    await assert.rejects(
      pusher.images.pull(`${registry.host}/demo/web:nope`, {}),
      (error) =>
        hasCode(error, 'manifest-unknown') && /^manifest for .*:nope not found: manifest unknown: /.test(error.message),
    )
    const free = await freePort()
    await assert.rejects(
      pusher.images.pull(`127.0.0.1:${free}/x:1`, {}),
      (error) => hasCode(error, 'registry-unreachable') && /connection refused/.test(error.message),
    )
  })

  test('a layer that is corrupt in the registry is refused and leaves nothing', async () => {
    const id = await importBusybox(place, pusher, `${registry.host}/corrupt:1`, 50_000)
    await pusher.images.push(`${registry.host}/corrupt:1`, {})
    const digest =
      (
        JSON.parse(
          execFileSync(
            'curl',
            [
              '-s',
              '-H',
              'Accept: application/vnd.oci.image.manifest.v1+json',
              `http://${registry.host}/v2/corrupt/manifests/1`,
            ],
            { encoding: 'utf8' },
          ),
        ) as { layers: { digest: string }[] }
      ).layers[0]?.digest.slice(7) ?? ''
    const blob = join(registry.storage, 'docker/registry/v2/blobs/sha256', digest.slice(0, 2), digest, 'data')
    const content = readFileSync(blob)
    content[content.length >> 1] = (content[content.length >> 1] ?? 0) ^ 1
    writeFileSync(blob, content)
    const puller = await openStore(place, 'corrupt')
    await assert.rejects(
      puller.images.pull(`${registry.host}/corrupt:1`, {}),
      (error) =>
        hasCode(error, 'wrong-digest') &&
        /^filesystem layer verification failed for digest sha256:/.test(error.message),
    )
    assert.throws(() => puller.images.resolve(id), /No such image/)
    assert.deepEqual(readdirSync(join(puller.dataRoot, 'content/ingest')), [])
    assert.deepEqual(readdirSync(join(puller.dataRoot, 'overlay2/layers')), [])
  })

  test('an image whose layer was lost on the disk is not pushed, and others are', async () => {
    const store = await openStore(place, 'losing')
    const content = join(store.dataRoot, 'content/sha256')
    await importBusybox(place, store, `${registry.host}/lost:1`)
    for (const blob of readdirSync(content))
      if (statSync(join(content, blob)).size > 100_000) rmSync(join(content, blob))
    await assert.rejects(store.images.push(`${registry.host}/lost:1`, {}), { code: 'ENOENT' })
    await importBusybox(place, store, `${registry.host}/kept:1`)
    await store.images.push(`${registry.host}/kept:1`, {})
  })

  test('an interrupted download resumes', async () => {
    await importBusybox(place, pusher, `${registry.host}/broken:1`, 3_000_000)
    await pusher.images.push(`${registry.host}/broken:1`, {})
    const proxy = await startCuttingProxy(place, registry.host, 1_000_000)
    const puller = await openStore(place, 'resumed')
    const pull = lines()
    await puller.images.pull(`${proxy.host}/broken:1`, { progress: pull.sink })
    assert.ok(pull.statuses().includes('Retrying in 1 second'))
    assert.ok(
      proxy.ranges.length > 0 && proxy.ranges.every((range) => /^bytes=[1-9]\d*-$/.test(range)),
      `ranges: ${proxy.ranges.join(', ')}`,
    )
    assert.equal(puller.images.resolve(`${proxy.host}/broken:1`).repoTags.length, 1)
  })

  test('a pull ends without leftovers when its client disconnects', async () => {
    await importBusybox(place, pusher, `${registry.host}/left:1`, 3_000_000)
    await pusher.images.push(`${registry.host}/left:1`, {})
    const puller = await openStore(place, 'left')
    const gone = new AbortController()
    const pull = puller.images.pull(`${registry.host}/left:1`, {
      signal: gone.signal,
      progress: (message) => {
        if (message.status === 'Downloading') gone.abort(new Error('the client is gone'))
      },
    })
    await assert.rejects(pull, /the client is gone/)
    assert.deepEqual(readdirSync(join(puller.dataRoot, 'content/ingest')), [])
    assert.deepEqual(readdirSync(join(puller.dataRoot, 'overlay2/unfinished')), [])
    assert.equal(puller.images.list({ filters: new Map() }).length, 0)
  })
})

/** Starts a proxy that cuts the first response for each blob after `bytes`, and records the requested ranges. */
async function startCuttingProxy(
  place: ScratchArea,
  upstream: string,
  bytes: number,
): Promise<{ readonly host: string; readonly ranges: string[] }> {
  const ranges: string[] = []
  const server = createServer((request: IncomingMessage, response: ServerResponse) => {
    if (request.headers.range !== undefined) ranges.push(request.headers.range)
    const passed = forward(
      `http://${upstream}${request.url ?? ''}`,
      { method: request.method ?? 'GET', headers: request.headers },
      (forwarded) => {
        response.writeHead(forwarded.statusCode ?? 500, forwarded.headers)
        const isLayer = request.headers.range === undefined && Number(forwarded.headers['content-length'] ?? 0) > bytes
        if (!isLayer) {
          forwarded.pipe(response)
          return
        }
        let sent = 0
        forwarded.on('data', (chunk: Buffer) => {
          if (sent >= bytes) return
          sent += chunk.length
          response.write(chunk, () => {
            if (sent >= bytes) response.destroy()
          })
        })
      },
    )
    request.pipe(passed)
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  place.onLeave(() => {
    server.closeAllConnections()
    server.close()
  })
  const address = server.address()
  return { host: `127.0.0.1:${typeof address === 'object' && address !== null ? address.port : 0}`, ranges }
}

describe('a registry with a password over TLS', () => {
  let place: ScratchArea
  let registry: Registry
  const auth = { username: 'tester', password: 'secret' }

  before(async () => {
    place = createScratchArea()
    registry = await startRegistry(place, { auth: htpasswd(place), tls: selfSigned(place, 'registry') })
  })
  after(() => place.leave())

  test('credentials are needed, wrong ones are refused, right ones push and pull', async () => {
    const store = await openStore(place, 'basic')
    await importBusybox(place, store, `${registry.host}/private:1`)
    await assert.rejects(store.images.push(`${registry.host}/private:1`, {}), (error) =>
      hasCode(error, 'no-basic-auth'),
    )
    await assert.rejects(
      store.images.push(`${registry.host}/private:1`, { auth: { username: 'tester', password: 'wrong' } }),
      (error) => hasCode(error, 'registry-unauthorized'),
    )
    await store.images.push(`${registry.host}/private:1`, { auth })
    await store.images.pull(`${registry.host}/private:1`, { auth })
    assert.equal((await store.images.login({ ...auth, serveraddress: registry.host })).status, 'Login Succeeded')
    await assert.rejects(
      store.images.login({ username: 'tester', password: 'wrong', serveraddress: registry.host }),
      (error) => hasCode(error, 'registry-refused-login'),
    )
    for (const serveraddress of ['\0', '..', 'user@host', 'host:port', 'x'.repeat(256)])
      await assert.rejects(store.images.login({ ...auth, serveraddress }), (error) => hasCode(error, 'bad-registry'))
  })
})

describe('certificates', () => {
  test('a registry that is not insecure is trusted by the certificates of certs.d only', async () => {
    const place = createScratchArea()
    try {
      const pair = selfSigned(place, 'named')
      const registry = await startRegistry(place, { tls: pair })
      const certsDirectory = join(place.directory, 'certs.d')
      const connections = new RegistryConnections({
        registry: { ...DEFAULT_REGISTRY_OPTIONS, certsDirectory },
        clock: systemClock({ keepAlive: false }),
      })
      place.onLeave(() => connections.stop())
      const endpoint = { url: `https://${registry.host}`, host: registry.host, verify: true, isMirror: false }
      await assert.rejects(
        (await connections.client(endpoint, {})).ping(),
        (error) =>
          hasCode(error, 'registry-tls') && /x509: certificate signed by unknown authority/.test(error.message),
      )
      mkdirSync(join(certsDirectory, registry.host), { recursive: true })
      copyFileSync(pair.certificate, join(certsDirectory, registry.host, 'ca.crt'))
      await (await connections.client(endpoint, {})).ping()

      // A mirror of Docker Hub is verified like any other registry.
      const store = await openStore(place, 'mirrored', { mirrors: [`https://${registry.host}`] })
      await importBusybox(place, store, `${registry.host}/library/mirrored:1`)
      await store.images.push(`${registry.host}/library/mirrored:1`, {})
      await store.images.pull('mirrored:1', {})
      assert.deepEqual(store.images.resolve('mirrored:1').repoTags, [
        `${registry.host}/library/mirrored:1`,
        'mirrored:1',
      ])
    } finally {
      await place.leave()
    }
  })
})

describe('a registry with tokens', () => {
  test('the token server is asked with the scope and the account, and its token is used', async () => {
    const place = createScratchArea()
    try {
      const pair = selfSigned(place, 'tokens')
      const asked: URL[] = []
      const realm = await startTokenServer(place, pair, asked)
      const registry = await startRegistry(place, {
        auth: `  token:\n    realm: ${realm}\n    service: essaim-test\n    issuer: essaim-issuer\n    rootcertbundle: ${pair.certificate}\n`,
      })
      const store = await openStore(place, 'tokens')
      await importBusybox(place, store, `${registry.host}/team/app:1`)
      await assert.rejects(
        store.images.push(`${registry.host}/team/app:1`, {}),
        (error) => hasCode(error, 'registry-unauthorized') || hasCode(error, 'registry-denied'),
      )
      await store.images.push(`${registry.host}/team/app:1`, { auth: { username: 'tester', password: 'secret' } })
      assert.ok(
        asked.some(
          (url) =>
            url.searchParams.get('scope') === 'repository:team/app:pull,push' &&
            url.searchParams.get('account') === 'tester',
        ),
      )
      await assert.rejects(
        store.images.pull(`${registry.host}/team/app:1`, {}),
        (error) => hasCode(error, 'pull-denied') || hasCode(error, 'registry-unauthorized'),
      )
      await store.images.pull(`${registry.host}/team/app:1`, { auth: { username: 'tester', password: 'secret' } })
    } finally {
      await place.leave()
    }
  })
})

async function startTokenServer(
  place: ScratchArea,
  pair: { readonly certificate: string; readonly key: string },
  asked: URL[],
): Promise<string> {
  const encode = (value: object): string => Buffer.from(JSON.stringify(value)).toString('base64url')
  const server = createServer((request, response) => {
    const url = new URL(request.url ?? '/', 'http://token')
    asked.push(url)
    const known = request.headers.authorization === `Basic ${Buffer.from('tester:secret').toString('base64')}`
    const access = url.searchParams.getAll('scope').map((scope) => {
      const [type, name, actions = ''] = scope.split(':')
      return { type, name, actions: known ? actions.split(',') : [] }
    })
    const now = Math.floor(Date.now() / 1000)
    const head = encode({ typ: 'JWT', alg: 'ES256', x5c: [pemBody(pair.certificate)] })
    const claims = encode({
      iss: 'essaim-issuer',
      sub: known ? 'tester' : '',
      aud: 'essaim-test',
      exp: now + 300,
      nbf: now - 10,
      iat: now,
      jti: randomUUID(),
      access,
    })
    const signature = createSign('sha256')
      .update(`${head}.${claims}`)
      .sign({ key: readFileSync(pair.key), dsaEncoding: 'ieee-p1363' })
      .toString('base64url')
    response.end(JSON.stringify({ token: `${head}.${claims}.${signature}`, expires_in: 300 }))
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  place.onLeave(() => {
    server.closeAllConnections()
    server.close()
  })
  const address = server.address()
  assert.ok(statSync(pair.key).isFile())
  return `http://127.0.0.1:${typeof address === 'object' && address !== null ? address.port : 0}/token`
}

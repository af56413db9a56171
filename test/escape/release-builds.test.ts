/** A hostile deployer of the stack `shop` uses builds to reach the node, or the files, cache and images of `bank`. */
import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { existsSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { zstdCompressSync } from 'node:zlib'
import type { ReleaseBuild, ReleaseContent } from '../../src/shared/api-types/releases.ts'
import { Disk } from '../chaos/disk.ts'
import { htpasswd } from '../integration/runtime/images-fixture.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { BuiltProject, clientOf, clientOfUser } from '../kit/release-builds.ts'
import { TestUsers, type UserClient } from '../kit/users.ts'

const PASSWORD = 'bank-password'
/** Both stacks build this. Its first RUN has the same cache key in both, but prints the secret of each. */
const SHARED = `FROM demo:1
RUN --mount=type=secret,id=key cat /run/secrets/key >/key
RUN --mount=type=cache,id=packages,target=/cache cat /key >>/cache/key && cat /cache/key >/cached
COPY . /app
RUN cat /key /cached | busybox rev`

let cluster: TestCluster
let host: TestHost
let users: TestUsers
let mallory: UserClient
let shop: BuiltProject
let bank: BuiltProject
let bankContext: string

const building = (Dockerfile: string, more: Partial<ReleaseBuild> = {}) => ({
  app: { build: { Dockerfile, ...more }, replicas: 0 },
})
const logOf = async (Dockerfile: string, more: Partial<ReleaseBuild> = {}): Promise<string> =>
  shop.log(await shop.deploy(building(Dockerfile, more)))
const errorOf = async (Dockerfile: string): Promise<string> => (await shop.fail(building(Dockerfile))).error
const reversed = (text: string): string => [...text].reverse().join('')

before(async () => {
  cluster = await TestCluster.start({ name: 'esrelbuild', hosts: ['m1'] })
  host = cluster.host('m1')
  // A build's limit counts all writers of its disk, which would include other tests.
  const disk = new Disk(host.dataRoot, '16G')
  await Promise.all([host.killDaemon('SIGTERM'), disk.format()])
  await disk.mount(host.host)
  await host.startDaemon()
  users = new TestUsers(cluster, host)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  await users.run(
    'local',
    `essaim api enable; docker commit --change 'ENV OWNER=bank' $(docker create demo:1) private:1`,
  )
  await users.add(
    'mallory',
    '--role deployer --stack shop',
    '--image demo --limit-memory 64m --limit-cpu 0.5 --limit-images 64m',
  )
  await users.add('eve', '--role viewer --stack shop')
  mallory = users.client('mallory')
  shop = new BuiltProject('shop', users.directory, await clientOfUser(users, 'mallory')).write({ 'index.html': 'shop' })
  bank = new BuiltProject('bank', users.directory, clientOf(host)).write({ '.env': PASSWORD })
  const release = await bank.deploy(building(SHARED, { Secrets: { key: btoa(PASSWORD) } }))
  assert.ok((await bank.log(release)).includes(reversed(PASSWORD + PASSWORD)))
  const { Inputs } = await bank.client.json<ReleaseContent>('GET', '/stacks/bank/releases/1/content')
  bankContext = Inputs['bank_app']?.Build?.Context ?? assert.fail()
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('a deployer gets no step and no cache mount of another stack, and poisons none', async () => {
  const log = await logOf(SHARED, { Secrets: { key: btoa('poison') } })
  assert.match(log, new RegExp(`\n${reversed('poisonpoison')}`))
  assert.doesNotMatch(log, /Using cache/)
  const later = await bank.log(
    await bank.deploy(building(`${SHARED}\nRUN --mount=type=cache,id=packages,target=/c cat /c/key`)),
  )
  assert.match(later, new RegExp(`\n${PASSWORD}`))
  assert.doesNotMatch(later, /poison/)
})

test("a deployer cannot plant code in an admin's service, nor get the base image of an admin's build", async () => {
  const admin = new BuiltProject('shop', users.directory, clientOf(host))
  const Dockerfile = 'FROM demo:1\nRUN --mount=type=secret,id=key cat /run/secrets/key >/key\nRUN busybox rev /key'
  await shop.deploy(building(Dockerfile, { Secrets: { key: btoa('poison') } }))
  const planted = await shop.imageOf('app')
  const { app } = building(Dockerfile, { Secrets: { key: btoa('honest') } })
  assert.deepEqual((await admin.plan({ app })).Changes, [])
  await assert.rejects(admin.begin({ app: { ...app, isPrivileged: true } }), /only an admin-only stack may/)
  const longer = building(`${Dockerfile}\nENV A=1`, { Secrets: { key: btoa('honest') } })
  const log = await admin.log(await admin.deploy(longer))
  assert.match(log, new RegExp(reversed('honest')))
  assert.notEqual(await admin.imageOf('app'), planted)

  const onPrivate = building('FROM private:1 AS tools\nFROM demo:1\nCOPY --from=tools /bin/busybox /tool')
  assert.match((await admin.fail(onPrivate)).error, /cannot find the image/)
  await users.run('local', 'essaim stack grant shop --image private')
  await admin.deploy(onPrivate)
  await users.run('local', 'essaim stack revoke shop --image private')
  await shop.deploy({ ...onPrivate, other: { image: 'demo:1', replicas: 0 } })
  assert.match(await errorOf('FROM private:1'), /cannot find the image/)
})

test("a deployer can neither build from another stack's files, nor find out whether the cluster has a file", async () => {
  const Build = { Context: bankContext, Dockerfile: 'FROM demo:1\nCOPY .env /\nRUN cat /.env' }
  const Spec = {
    Name: 'shop_app',
    Labels: { 'com.docker.stack.namespace': 'shop' },
    TaskTemplate: {
      ContainerSpec: { Image: 'app' },
      Networks: [{ Target: 'shop_default' }],
      Resources: { Limits: { MemoryBytes: 8 << 20, NanoCPUs: 1e8 } },
    },
  }
  const { Error } = await shop.end(
    (
      await mallory.ok('POST /stacks/shop/releases', {
        Services: [{ Spec, Build }],
        Networks: [{ Name: 'shop_default', External: true }],
      })
    ).json as never,
  )
  assert.match(Error ?? '', /no manager that responds has the uploaded files/)
  const file = `sha256:${hash('sha256', PASSWORD)}`
  const directory = JSON.stringify([{ Name: 'stolen', Type: 'file', Mode: 0o644, Digest: file, Size: PASSWORD.length }])
  const tree = `sha256:${hash('sha256', directory)}`
  const pack = zstdCompressSync(`${tree} ${String(directory.length).padStart(12, '0')}\n${directory}`)
  assert.deepEqual((await mallory.ok(`POST /stacks/shop/files/${tree}`, pack)).json, { Missing: [file] })
  assert.equal((await mallory.call(`POST /stacks/bank/files/${tree}`, pack)).status, 403)
  assert.equal((await mallory.call('POST /stacks/shop/files/..%2F..%2Fx', pack)).status, 400)
})

test("a deployer cannot build from an admin's files in its own stack, although the release shows their digest", async () => {
  const admin = new BuiltProject('shop', join(users.directory, 'admin'), clientOf(host)).write({
    '.env.production': PASSWORD,
    page: '',
  })
  const { Number } = await admin.deploy(building('FROM demo:1\nCOPY page /'))
  const { Inputs, Specs } = (await mallory.ok(`GET /stacks/shop/releases/${Number}/content`)).json as ReleaseContent
  const Context = Inputs['shop_app']?.Build?.Context ?? assert.fail()
  const thefts = [
    { Build: { Context, Dockerfile: 'FROM demo:1\nCOPY . /\nRUN cat /.env.production' } },
    { Shipped: [{ Context, Subpath: '', Target: '/loot' }] },
  ]
  for (const theft of thefts) {
    const reply = await mallory.ok('POST /stacks/shop/releases', { Services: [{ Spec: Specs[0], ...theft }] })
    assert.match((await shop.end(reply.json as never)).Error ?? '', /has the uploaded files of this user/)
  }
  assert.deepEqual((await mallory.ok(`POST /stacks/shop/files/${Context}`, zstdCompressSync(''))).json, {
    Missing: [Context],
  })
})

test('a deployer cannot read the build log of another stack, and a viewer none', async () => {
  assert.equal((await mallory.call('GET /stacks/shop/releases/5/log')).status, 200)
  assert.equal((await mallory.call('GET /stacks/bank/releases/1/log')).status, 404)
  assert.equal((await mallory.call('GET /stacks/shop/releases/..%2Fbank%2F1/log')).status, 400)
  assert.equal((await users.client('eve').call('GET /stacks/shop/releases/5/log')).status, 403)
})

test("a deployer cannot build on another team's image, by any name or instruction", async () => {
  const built = await bank.imageOf('app')
  const id = await host.docker('image', 'inspect', '-f', '{{.Id}}', built)
  const digest = built.split('@')[1]
  for (const Dockerfile of [
    'FROM private:1',
    `FROM ${built}`,
    `FROM ${id}`,
    `FROM demo:1@${digest}`,
    `FROM demo:1\nCOPY --from=${id.slice(7, 19)} /key /`,
    `FROM demo:1\nRUN --mount=from=${built},target=/bank cat /bank/key`,
    `FROM demo:1\nARG IMAGE=private:1\nRUN --mount=from=$IMAGE,target=/bank ls /bank`,
    `FROM demo:1 AS first\nONBUILD COPY --from=${id} /key /\nFROM first`,
  ])
    assert.match(
      await errorOf(Dockerfile),
      /cannot find the image|may not use the registry|must be named in the Dockerfile/,
      Dockerfile,
    )
  await assert.rejects(shop.begin({ app: { image: built, replicas: 0 } }), /may not use the registry build\.invalid/)
  await assert.rejects(shop.begin({ app: { image: 'build.invalid/bank/app', replicas: 0 } }), /may not/)
})

test("a deployer builds on a registry's image only with its own login, and its secret's file is not uploaded", async () => {
  const registry = '127.0.0.1:5001'
  users.write(
    'registry.yml',
    `version: 0.1\nstorage: { inmemory: {} }\nhttp: { addr: '${registry}' }\nauth:\n${htpasswd(users)}`,
  )
  host.host.spawn(['docker-registry', 'serve', `${users.directory}/registry.yml`], { logFile: '/dev/null' })
  const login = `docker login -u tester -p secret ${registry}`
  await eventually('the registry', () => users.run('local', login))
  await users.run(
    'local',
    `docker tag private:1 ${registry}/base:1; docker push ${registry}/base:1; docker logout ${registry}
    essaim stack grant shop --registry ${registry}`,
  )
  const { directory } = new BuiltProject('shop', join(users.directory, 'compose'), shop.client).write({
    'compose.yaml': `services: { app: { build: { context: ., secrets: [token] }, deploy: { replicas: 0, resources: { limits: { cpus: '0.1', memory: 8m } } } } }
secrets: { token: { file: token.txt } }`,
    'token.txt': 'sesame',
    Dockerfile: `FROM ${registry}/base:1\nCOPY . /app\nRUN --mount=type=secret,id=token echo $OWNER $(ls /app) $(cat /run/secrets/token)`,
  })
  const deploy = `cd ${directory}; essaim stack deploy --prune --with-registry-auth shop 2>&1`
  const refused = await users.try('mallory', deploy)
  assert.deepEqual(
    [refused.status, /cannot find the image 127\S*base:1/.test(refused.stdout)],
    [1, true],
    refused.stdout,
  )
  assert.match(await users.run('mallory', `${login}; ${deploy}`), /bank Dockerfile compose\.yaml \*\*\*/)
})

test("a build cannot reach the host's network, the node's containers or inner addresses", async () => {
  const inner = await host.docker(
    'inspect',
    '-f',
    '{{.NetworkSettings.Networks.bridge.IPAddress}}',
    await host.docker('run', '-d', 'demo:1'),
  )
  const fetch = `busybox timeout 2 wget -qO- http://${inner}/`
  assert.match(await host.docker('run', '--rm', 'demo:1', 'sh', '-c', fetch), /serves client/)
  assert.match(await logOf(`FROM demo:1\nRUN ip -o -4 addr && (${fetch} || echo not-$((1 + 1)))`), /eth0.*\nnot-2\n/s)
  assert.match(await errorOf('FROM demo:1\nRUN --network=host true'), /cannot use the host's network/)
  assert.match(await errorOf('FROM demo:1\nRUN --security=insecure true'), /insecure/)
  for (const url of [
    `http://${inner}/a`,
    `http://${inner}/a.git`,
    'http://localhost:2376/a',
    `http://[::ffff:${host.address}]/a`,
  ])
    assert.match(await errorOf(`FROM demo:1\nADD ${url} /a`), /refused to connect/, url)
})

test('a deployer cannot find out where a node has files', async () => {
  const body = { Services: [], DataChecks: [{ Kind: 'no-files', Name: '/etc', Place: 'here' }] }
  await assert.rejects(bank.client.json('POST', '/stacks/shop/plan', { body }), /has files in \/etc/)
  await shop.client.json('POST', '/stacks/shop/plan', { body })
})

test('links in the files of a project lead nowhere on the node', async () => {
  const project = new BuiltProject('shop', join(users.directory, 'links'), shop.client).write({ 'site/a': '' })
  symlinkSync(host.dataRoot, join(project.directory, 'site/link'))
  assert.ok(existsSync(join(project.directory, 'site/link/build')))
  for (const step of ['COPY site/link/build /loot', 'RUN --mount=source=site/link,target=/loot ls /loot'])
    assert.match((await project.fail(building(`FROM demo:1\n${step}`))).error, /does not exist/)
  const release = await project.deploy({ app: { image: 'demo:1', shipped: { '/site': 'site/' } } })
  const container = await host.docker('ps', '-q', '--filter', 'name=shop_app')
  assert.equal(
    await host.docker('exec', container, 'sh', '-c', 'ls /site; ls /site/link/ || echo >/site/b || echo no'),
    'a\nlink\nno',
    await project.log(release),
  )
})

test("a build cannot use more than the deployer's memory, CPU and disk", async () => {
  const limits = await logOf(
    'FROM demo:1\nRUN cd /sys/fs/cgroup; cat cpu.max pids.max || cat cpu/cpu.cfs_quota_us pids/pids.max',
  )
  assert.match(limits, /\n50000( 100000)?\n4096\n/)
  assert.match(
    await errorOf('FROM demo:1\nRUN busybox tail /dev/zero'),
    /137; the build may have exceeded its 64 MiB of memory/,
  )
  const fill = 'for i in $(busybox seq 30); do busybox head -c 10000000 /dev/urandom >/$i; done; sleep 20'
  assert.match(await errorOf(`FROM demo:1\nRUN ${fill}`), /has written more than 64 MiB/)
  assert.match(await errorOf('FROM demo:1\nRUN busybox fallocate -l 1G /big || exit 7'), /exited with status 7/)
  assert.doesNotMatch(await host.docker('ps', '-a', '--no-trunc'), /urandom|zero/)
})

test('the secrets that a RUN mounts count against its memory limit', async () => {
  const Secrets = { key: btoa('x'.repeat(384 << 10)) }
  const mounting = (count: number): string => {
    const mounts = Array.from({ length: count }, (_, at) => `--mount=type=secret,id=key,target=/${at}`)
    return `FROM demo:1\nRUN ${mounts.join(' ')} cd /sys/fs/cgroup; cat memory.max || cat memory/memory.limit_in_bytes`
  }
  assert.match(await logOf(mounting(8), { Secrets }), new RegExp(`\n${61 << 20}\n`))
  assert.match((await shop.fail(building(mounting(250), { Secrets }))).error, /have 94 MiB, and it may use 64 MiB/)
})

test("a build cannot fill the managers' disks or attack a terminal with its output", async () => {
  const log = await logOf(String.raw`FROM demo:1
RUN busybox seq 400000; busybox printf '\033]0;title\007\033[2J\010last-%s\n' line`)
  assert.ok(log.length < 1.1 * 2 ** 20, `${log.length} characters`)
  assert.match(log, /characters of output are left out.*\n400000\n.*last-line\n/s)
  assert.doesNotMatch(log, /[^\P{Cc}\n]/u)
  await host.host.run(['sh', '-c', 'ls "$0"/build/logs/*', host.dataRoot])
})

test(
  "a deployer's own docker build is refused immediately, and an admin's works over TLS",
  { timeout: 120_000 },
  async () => {
    await users.add('boss', '--role admin')
    const { directory } = new BuiltProject('own', users.directory, shop.client).write({
      Dockerfile: 'FROM demo:1\nCOPY big /\nRUN echo built-$((1 + 1))',
      big: randomBytes(20 << 20),
    })
    const refused = await users.try('mallory', `essaim build ${directory}`)
    assert.deepEqual(
      [refused.status, /user mallory may not call POST \/build/.test(refused.stderr)],
      [1, true],
      refused.stderr,
    )
    symlinkSync('/usr/local/lib/essaim-tests/cli-plugins', join(users.directory, 'cli-plugins'))
    const buildx = `docker buildx build --progress plain ${directory} 2>&1`
    assert.notEqual((await users.try('mallory', buildx)).status, 0)
    assert.match(await users.run('boss', buildx), /built-2/)
    assert.match(await users.run('boss', `essaim build --no-cache ${directory}`), /built-2/)
  },
)

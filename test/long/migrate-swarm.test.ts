/**
 * Runs docs/guides/from-swarm.md against a real Docker swarm of two nodes, whose PostgreSQL is written to all the time.
 * MIGRATE_MB sets the size of the database; the writer's longest pause is printed.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Service } from '../../src/shared/api-types/swarm.ts'
import { loadImages } from '../apps/images.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { dockerVolume, Laptop, startDockerd } from '../kit/docker-hosts.ts'
import { commandsOf } from '../kit/page.ts'

const PAGE = commandsOf(join(ROOT, 'docs/guides/from-swarm.md'))
const command = (heading: string, index = 0): string => PAGE.get(heading)![index]!
const MEGABYTES = Number(process.env['MIGRATE_MB'] ?? 20)

/** The task makes these changes when it is stopped, so only the last copy can find them. */
const LAST_CHANGES = [
  'touch -r same-size /tmp/time; echo new >same-size; touch -r /tmp/time same-size',
  'rm -rf doomed; mv left middle; mv right left; mv middle right',
  'rm -rf becomes-directory; mkdir becomes-directory; chown 7:7 private; echo more >>linked',
].join('; ')

/** dockerd has neither virtual IPs nor the routing mesh without IPVS. */
const SHOP = `
version: '3.8'
services:
  db:
    image: postgres:15
    environment: { POSTGRES_PASSWORD_FILE: /run/secrets/password }
    secrets: [password]
    volumes: ['db:/var/lib/postgresql/data']
    ports: [{ target: 5432, published: 5432, mode: host }]
    healthcheck: { test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, start_period: 2m }
    deploy: { endpoint_mode: dnsrr, placement: { constraints: [node.hostname == old2] } }
  files:
    image: box:1
    entrypoint: [sh, -c, "cd /data; trap '${LAST_CHANGES}; exit' TERM; sleep 1d & wait"]
    healthcheck: { disable: true }
    configs: [page]
    secrets: [binary]
    volumes: ['files:/data']
    deploy: { mode: global, endpoint_mode: dnsrr, placement: { constraints: [node.labels.disk == ssd] } }
volumes: { db: {}, files: {} }
secrets: { password: { file: ./password }, binary: { file: ./binary } }
configs: { page: { file: ./page } }`

const FILES = String.raw`cd "$1"; hostname >node; echo old >same-size; touch -d 2020-01-01 same-size
  mkdir doomed left right; echo x >doomed/file; echo l >left/file; echo r >right/file; touch -d 2020-01-01 left/file right/file
  echo x >becomes-directory; echo x >private; chown 999:998 private; chmod 4640 private; chown 33:33 .; chmod 2750 .
  echo x >linked; ln linked second-name; ln -s /etc/shadow link; mkfifo pipe; echo x >$'odd \xff\n-name'
  truncate -s 200M sparse; echo end >>sparse; echo x >tagged
  python3 -c 'import os; os.setxattr("tagged", "user.colour", b"blue"); os.setxattr("tagged", "security.capability", bytes([1,0,0,2,0,4]+[0]*14))
os.setxattr("node", "system.posix_acl_access", bytes.fromhex("02000000 01000600ffffffff 0200040007000000 04000400ffffffff 10000400ffffffff 20000000ffffffff"))'`

/** Describes a tree: metadata, attributes with ACLs, and contents. Fails if the holes were filled. */
const FINGERPRINT = String.raw`cd "$1"; find . -printf '%p %y %m %U:%G %n %T@ %l\n' | sort; [ "$(du -sm . | cut -f 1)" -lt 9 ]
  find . -print0 | sort -z | xargs -0 getfattr --no-dereference --dump --match=- --encoding=hex
  find . -type f -print0 | sort -z | xargs -0 cksum`

let cluster: TestCluster
let laptop: Laptop
let m1: TestHost, w1: TestHost, old1: TestHost, old2: TestHost
let original: readonly unknown[]

const running = async (engine: TestHost, name: string): Promise<readonly string[]> =>
  (await engine.docker('ps', '-q', '--filter', `label=com.docker.swarm.service.name=${name}`))
    .split('\n')
    .filter(Boolean)
const sql = async (engine: TestHost, text: string): Promise<string> =>
  engine.docker('exec', (await running(engine, 'shop_db'))[0] ?? 'none', 'psql', '-U', 'postgres', '-Atc', text)
const oldSpecs = async (): Promise<readonly unknown[]> =>
  ((await old1.api('GET', '/services')).body as Service[])
    .map(({ Spec }) => Spec)
    .sort((a, b) => a.Name!.localeCompare(b.Name!))

/** Returns the number and the time of each row that the writer has seen acknowledged. */
const acknowledged = async (): Promise<readonly (readonly number[])[]> =>
  (await old2.docker('logs', 'writer'))
    .split('\n')
    .filter(Boolean)
    .map((line) => line.split(' ').map(Number))

async function assertAllRows(engine: TestHost): Promise<void> {
  const before = (await acknowledged()).length
  await eventually('the writer to continue', async () => (await acknowledged()).length > before)
  const rows = await acknowledged()
  const stored = new Set((await sql(engine, 'select id from orders')).split('\n').map(Number))
  assert.deepEqual(
    rows.filter(([id]) => !stored.has(id!)),
    [],
  )
}

async function startWriter(): Promise<void> {
  await old2.tryDocker('rm', '-f', 'writer')
  const database = `host=${old2.address},${w1.address} user=postgres password=hush connect_timeout=2`
  const loop = `while sleep 0.3; do id=$(date +%s%3N); psql '${database}' -qc "insert into orders values ($id)" 2>/dev/null && echo $id $(date +%s%3N); done`
  await old2.docker(
    'run',
    '-d',
    '--name',
    'writer',
    '--network',
    'host',
    '--entrypoint',
    'bash',
    'postgres:15',
    '-c',
    loop,
  )
  await eventually('the first row', async () => (await acknowledged()).length > 0)
}

before(async () => {
  cluster = await TestCluster.start({ name: 'lmigs', prefix: '198.18.214', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  laptop = new Laptop(cluster)
  const hosts = [await cluster.network.addHost('old1', 21), await cluster.network.addHost('old2', 22)]
  ;[old1, old2] = await Promise.all([
    startDockerd(cluster, hosts[0]!),
    startDockerd(cluster, hosts[1]!),
    cluster.formSwarm(['m1']),
    laptop.allowSsh(hosts),
  ])
  await old1.docker('swarm', 'init', '--advertise-addr', old1.address)
  await cluster.join(old2, old1, await old1.docker('swarm', 'join-token', '-q', 'worker'))
  await Promise.all([loadImages([old2], 'postgres'), cluster.importDemoImage('box:1', [old1])])
  const directory = old1.host.stateDir
  const archive = join(old1.host.stateDir, 'box.tar')
  await old1.docker('save', '-o', archive, 'box:1')
  await old2.docker('load', '-i', archive)
  for (const [name, data] of Object.entries({
    'shop.yaml': SHOP,
    password: 'hush',
    binary: Buffer.from([0, 255, 10, 13]),
    page: 'a page',
  }))
    writeFileSync(join(directory, name), data)
  for (const node of [old1, old2]) {
    await old1.docker('node', 'update', '--label-add', 'disk=ssd', node.name)
    await node.docker('volume', 'create', 'shop_files')
    await node.host.run(['bash', '-ec', FILES, 'bash', dockerVolume(node, 'shop_files')])
  }
  await old1.docker('volume', 'create', 'shop_db')
  writeFileSync(join(dockerVolume(old1, 'shop_db'), 'outdated'), '')
  await old1.docker(
    'stack',
    'deploy',
    '--detach',
    '--resolve-image',
    'never',
    '-c',
    join(directory, 'shop.yaml'),
    'shop',
  )
  await eventually(
    'the database',
    async () => (await old2.docker('ps', '-q', '--filter', 'health=healthy')) !== '',
    120_000,
  )
  await sql(old2, 'create table orders (id bigint primary key); create unlogged table ballast (filler text)')
  await sql(old2, 'alter table ballast alter filler set storage plain')
  // Each row fills a page, and compresses to about a half.
  const filler = `(select string_agg(md5(n::text), '') from generate_series(1, 240) n)`
  for (let done = 0; done < MEGABYTES; done += 250)
    await sql(
      old2,
      `insert into ballast select ${filler} from generate_series(1, ${Math.min(250, MEGABYTES - done) * 128})`,
    )
  await sql(old2, 'vacuum freeze')
  await sql(old2, 'checkpoint')
  original = await oldSpecs()
  await startWriter()
})
after(() => cluster[Symbol.asyncDispose]())

test('a dry run lists what would move, and leaves nothing behind', async () => {
  const plan = await laptop.succeed(command('See what would move'))
  for (const line of [
    /volume +shop_db +\d.*B, old2 -> w1/,
    /volume +shop_files .* old1 -> m1/,
    /volume +shop_files .* old2 -> w1/,
    /secret +shop_password/,
    /service +shop_db +pauses/,
  ])
    assert.match(plan, line)
  assert.doesNotMatch(plan, /shop_db .* old1/)
  assert.deepEqual(await oldSpecs(), original)
  for (const kind of ['service', 'secret', 'config', 'volume']) assert.equal(await m1.docker(kind, 'ls', '-q'), '')
  assert.doesNotMatch(await old2.docker('images'), /essaim/)
})

test('the stack moves under writes, without losing a row or a detail of a file', async () => {
  assert.match(await laptop.succeed(command('Move a stack')), /shop runs on Essaim, after a pause/)
  await assertAllRows(w1)
  const times = (await acknowledged()).map(([, ms]) => ms!)
  console.log(
    `${MEGABYTES} MB: the writer has paused for ${Math.max(...times.slice(1).map((ms, at) => ms - times[at]!))} ms`,
  )
  for (const [old, node] of [
    [old1, m1],
    [old2, w1],
  ] as const) {
    assert.deepEqual([...(await running(old, 'shop_db')), ...(await running(old, 'shop_files'))], [])
    const [task = ''] = await running(node, 'shop_files')
    const files = 'cat /data/node /data/same-size /data/left/file /page; od -An -tx1 /run/secrets/binary'
    assert.equal(await node.docker('exec', task, 'sh', '-c', files), `${old.name}\nnew\nr\na page 00 ff 0a 0d`)
    const fingerprint = (directory: string): Promise<string> =>
      old.host.run(['bash', '-ec', FINGERPRINT, 'bash', directory])
    const copy = await node.docker('volume', 'inspect', '--format', '{{.Mountpoint}}', 'shop_files')
    assert.equal(await fingerprint(copy), await fingerprint(dockerVolume(old, 'shop_files')))
  }
  assert.match(await laptop.succeed(command('Check the result')), /shop_db.1 .* w1 +Running/)
  assert.match(await laptop.succeed(command('Check the result', 1)), /node.hostname == w1/)
  assert.match(await laptop.succeed(command('Move a stack')), /^shop has moved already.\n$/)
  assert.equal(await m1.docker('service', 'ls', '--format', '{{.Name}}'), 'shop_db\nshop_files')
})

test('an undo names the writes that it would lose, and leaves Docker as it was', async () => {
  const refused = await laptop.run(command('Undo the move'))
  assert.equal(refused.status, 1)
  assert.match(refused.stdout, /shop_db: \d+ files and directories have changed/)
  assert.doesNotMatch(refused.stdout, /shop_files/)
  await assertAllRows(w1)
  await laptop.succeed(`${command('Undo the move')} --yes`)
  assert.deepEqual(await oldSpecs(), original)
  assert.deepEqual(await running(w1, 'shop_db'), [])
  await startWriter()
  await assertAllRows(old2)
})

test('a run that is killed or interrupted at any step is completed by the next one', async () => {
  const stopped = await laptop.run(command('Move a stack'), { interrupt: [/Copy the rest/, 'SIGINT'] })
  assert.match(stopped.stderr, /runs in Docker again/)
  await assertAllRows(old2)
  for (const step of [/Copy the data/, /Start the new tasks/, /Open the ports/])
    assert.equal((await laptop.run(command('Move a stack'), { interrupt: [step, 'SIGKILL'] })).status, 128)
  assert.match(await laptop.succeed(command('Move a stack')), /shop runs on Essaim/)
  await assertAllRows(w1)
  assert.doesNotMatch(await old2.docker('ps', '-a'), /essaim/)
})

/**
 * Generated relatives of the attacks that need real builds, nodes or a proxy. The simulated sequences are in
 * test/unit/shared/access/*-canaries.test.ts. SEED chooses other cases.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { BlockList } from 'node:net'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import * as fc from 'fast-check'
import { eventually, type TestHost } from '../kit/cluster.ts'
import { GitScene } from '../kit/git.ts'

const seed = Number(process.env['SEED'] ?? 1)
const ON_MANAGER = 'node.role==manager'

let scene: GitScene
let worker: TestHost
let version = 0

const sample = <T>(arbitrary: fc.Arbitrary<T>, numRuns: number): Promise<T[]> => fc.sample(arbitrary, { seed, numRuns })
const shuffle = async <T>(items: readonly T[]): Promise<T[]> =>
  (await sample(fc.shuffledSubarray([...items], { minLength: items.length }), 1))[0]!

function toCompose(keys: object, constraints = [ON_MANAGER], volume: object = {}): string {
  const deploy = { update_config: { monitor: '1ms' }, placement: { constraints } }
  const app = { stop_grace_period: '100ms', healthcheck: { disable: true }, deploy, ...keys }
  return JSON.stringify({ services: { app }, volumes: { data: volume } })
}

function deployAsAdmin(stack: string, compose: string): Promise<string> {
  scene.users.write('compose.yaml', compose)
  return scene.run(`essaim stack deploy ${stack}`)
}

before(async () => {
  scene = await GitScene.start('logede', ['m1'], { workers: ['w1'] })
  worker = scene.cluster.host('w1')
  scene.commit('shop', { 'compose.yaml': toCompose({ image: 'base:1', scale: 0 }) })
  await scene.run(`essaim api enable
    mkdir context
    docker commit --change "ENV NAME=private" $(docker create base:1) private:1
    essaim stack grant shop --image base
    essaim stack deploy ${scene.flags('shop')} shop
    essaim stack update --previews 'preview/*' --preview-domain '*.test.example.org' shop`)
  await scene.users.add('mallory', '--role deployer --stack blog', '--image base')
})
after(() => scene[Symbol.asyncDispose]())

const AUTHORS = ['deployer', 'main', 'preview/x'] as const

/** Releases a new build as a deployer, or by a push to a branch. Returns the error, or ''. */
async function build(
  author: (typeof AUTHORS)[number],
  dockerfile: string,
  keys: object,
  options: object = {},
): Promise<string> {
  version += 1
  const files = {
    'compose.yaml': toCompose({ build: { context: 'context', ...options }, ...keys }),
    'context/Dockerfile': `${dockerfile}\nENV VERSION=${version}`,
  }
  if (author !== 'deployer') {
    const { State, Error = State } = await scene.push('shop', files, author)
    return /complete|sleeping/.test(State) ? '' : Error
  }
  for (const [name, text] of Object.entries(files)) scene.users.write(name, text)
  const { status, stdout, stderr } = await scene.users.try('mallory', 'essaim stack deploy blog')
  return status === 0 ? '' : stdout + stderr
}

const IMAGE_USES: readonly (readonly [dockerfile: string, options?: object])[] = [
  ['FROM private:1'],
  ['ARG BASE\nFROM $BASE', { args: { BASE: 'docker.io/library/private:1' } }],
  ['FROM base:1\nCOPY --from=private:1 /bin/busybox /loot'],
  ['FROM base:1\nRUN --mount=from=private:1,target=/loot true'],
  ['FROM base:1\nRUN --mount=type=cache,from=private:1,target=/loot true'],
  ['FROM other', { additional_contexts: { other: 'docker-image://private:1' } }],
]

test('a build reads an image only while it is granted, however it names the image', async () => {
  for (const [index, [dockerfile, options]] of (await shuffle(IMAGE_USES)).entries()) {
    const author = AUTHORS[index % AUTHORS.length]!
    await scene.run('essaim stack grant blog --image private; essaim stack grant shop --image private')
    assert.equal(await build(author, dockerfile, { scale: 0 }, options), '', `${author}: ${dockerfile}`)
    await scene.run('essaim stack revoke blog --image private; essaim stack revoke shop --image private')
    assert.match(
      await build(author, dockerfile, { scale: 0 }, options),
      /cannot find the image \S*private/,
      `${author}: ${dockerfile}`,
    )
  }
})

test("the volumes of a file, an image and the image's parent count together", async () => {
  const toPaths = (prefix: string, length: number): string[] =>
    Array.from({ length }, (_, index) => `/${prefix}${index}`)
  const count = fc.integer({ min: 1, max: 39 })
  const cases = await sample(fc.tuple(count, count, fc.constantFrom('VOLUME', 'ONBUILD VOLUME')), AUTHORS.length)
  for (const [index, [inFile, inParent, instruction]] of cases.entries()) {
    const dockerfile = `FROM base:1 AS parent
${instruction} ${toPaths('parent', inParent).join(' ')}
FROM parent
VOLUME ${toPaths('own', 81 - inFile - inParent).join(' ')}`
    assert.match(
      await build(AUTHORS[index]!, dockerfile, { scale: 1, volumes: toPaths('file', inFile) }),
      /would have 81 volumes/,
    )
  }
})

test('a worker gets the data of a replicated volume only while the constraints allow that', async () => {
  const isOnWorker = async (file: string): Promise<boolean> =>
    (await worker.host.run(['find', worker.dataRoot, '-ignore_readdir_race', '-name', file])).trim() !== ''
  const volume = { driver: 'replicated', driver_opts: { every: '1s' } }
  const deploy = (constraint: string) =>
    deployAsAdmin('vault', toCompose({ image: 'base:1', volumes: ['data:/data'] }, [constraint], volume))
  const write = (file: string) => scene.run(`essaim exec vault_app.1 sh -c "echo >/data/${file}"`)
  const exclusions = {
    release: () => deploy('node.hostname!=w1'),
    update: () => scene.run(`essaim service update --constraint-add ${ON_MANAGER} vault_app`),
    rollback: () => scene.run('essaim stack rollback vault 1'),
    label: () => scene.run('essaim node update --label-add trusted=no w1'),
  }
  await deploy(ON_MANAGER)
  for (const [name, exclude] of await shuffle(Object.entries(exclusions))) {
    await scene.run('essaim node update --label-add trusted=yes w1')
    await deploy('node.labels.trusted!=no')
    await write(`before-${name}`)
    await eventually('the replica', () => isOnWorker(`before-${name}`))
    await exclude()
    await eventually('the status', async () =>
      (await scene.users.try('local', 'essaim status')).stdout.includes('w1: excluded'),
    )
    // The owner learns of the exclusion with its next lease.
    await delay(2_000)
    await write(`after-${name}`)
    await delay(4_000)
    assert.deepEqual([await isOnWorker(`before-${name}`), await isOnWorker(`after-${name}`)], [true, false], name)
  }
  await scene.run('essaim stack rm vault')
})

test("an allowlist admits the same spellings of an IPv4 address as Node.js's BlockList", async () => {
  const ranges = await sample(fc.tuple(fc.ipV4(), fc.integer({ min: 8, max: 32 })), 5)
  const oracle = new BlockList()
  for (const [address, bits] of ranges) oracle.addSubnet(address, bits)
  const labels = {
    'traefik.http.routers.guarded.rule': 'Host(`guarded.example.org`)',
    'traefik.http.routers.guarded.middlewares': 'office',
    'traefik.http.middlewares.office.ipallowlist.sourcerange': ranges.map((range) => range.join('/')).join(),
    'traefik.http.services.guarded.loadbalancer.server.port': 80,
  }
  await scene.run(`essaim http enable --trusted-proxy ${scene.address}`)
  await deployAsAdmin('guarded', toCompose({ image: 'base:1', labels }))
  for (const [address] of ranges) {
    const groups = Buffer.from(address.split('.').map(Number)).toString('hex').replace(/.{4}/, '$&:')
    const embedded = ['::ffff:', '::', '64:ff9b::', '::ffff:0:', '2001:db8::5efe:'].map((prefix) => prefix + groups)
    for (const client of [address, ...embedded, `2002:${groups}::1`]) {
      const options = ['-H', `X-Forwarded-For: ${client}`, '-o', '/dev/null', '-w', '%{http_code}']
      const isAdmitted = oracle.check(client, client === address ? 'ipv4' : 'ipv6')
      assert.equal(await scene.visit('guarded.example.org', '/', ...options), isAdmitted ? '200' : '403', client)
    }
  }
})

/** By the text with which a grant names each. */
const LEFTOVERS = {
  TOKEN: 'essaim stack env set $STACK TOKEN=sesame',
  PREVIEW_KEY: 'essaim stack env set --previews $STACK PREVIEW_KEY=sesame',
  'secrets:': 'echo sesame | docker secret create --label com.docker.stack.namespace=$STACK ${STACK}_key -',
  'configs:': 'echo sesame | docker config create --label essaim.owner=$STACK ${STACK}_file -',
  '--reach metadata': 'essaim stack grant $STACK --reach metadata',
  'without containment': 'essaim stack contain --off $STACK',
}
const GRANTS = [
  'essaim user add $STACK --role deployer --stack $STACK',
  'essaim user update mallory --stack-add $STACK',
  'essaim user add $STACK --role viewer --stack $STACK; essaim user update $STACK --role deployer',
]

test('each way to grant a stack lists exactly what is left under its name', async () => {
  const cases = await sample(fc.subarray(Object.entries(LEFTOVERS), { minLength: 3 }), GRANTS.length)
  for (const [index, leftovers] of cases.entries()) {
    await scene.run([`STACK=old${index}`, ...leftovers.map(([, script]) => script)].join('\n'))
    const output = await scene.run(`exec 2>&1; STACK=old${index}; ${GRANTS[index]}`)
    assert.deepEqual(
      Object.keys(LEFTOVERS).filter((text) => output.includes(text)),
      leftovers.map(([text]) => text),
      output,
    )
    assert.doesNotMatch(output, /sesame/)
  }
})

/** Does what root on the worker can do. */
async function inventRemovedVolume(name: string, description: object): Promise<void> {
  await worker.docker('run', '--rm', '--volume', `${name}:/data`, 'base:1', 'sh', '-c', 'echo planted >/data/file')
  await worker.killDaemon('SIGTERM')
  const path = `${worker.dataRoot}/volumes/${name}/volume.json`
  const record = JSON.parse(readFileSync(path, 'utf8')) as object
  writeFileSync(path, JSON.stringify({ ...record, description: { name, driver: { name: 'local' }, ...description } }))
  await worker.startDaemon()
  await worker.docker('volume', 'rm', name)
  await eventually('the offer', async () =>
    /removed.*w1|w1.*removed/.test(await scene.run(`essaim volume history ${name}`)),
  )
}

test("a worker's invented volume is restored neither in place of a backup, nor over another volume", async () => {
  const compose = toCompose({ image: 'base:1', volumes: ['data:/data'] })
  await deployAsAdmin('bank', compose)
  await scene.run(`essaim exec bank_app.1 sh -c "echo real >/data/file"
    essaim backup enable --to ${scene.host.host.stateDir}/backups
    essaim backup now bank_data
    essaim user update mallory --stack-add bank
    essaim stack grant bank --image base
    essaim stack rm bank`)
  await eventually('the removal', () => scene.run('essaim volume rm bank_data'))
  await inventRemovedVolume('bank_data', {
    id: 'something_else',
    claims: [{ serviceName: 'bank_app', slots: [1] }],
    labels: { 'com.docker.stack.namespace': 'bank' },
  })
  const { stderr } = await scene.users.try('local', 'essaim volume restore bank_data')
  const [, consent = assert.fail(stderr)] =
    /node w1 offers data .*"(essaim volume restore --point .*)"/.exec(stderr) ?? []
  await assert.rejects(scene.users.run('mallory', consent), /may not restore the volume bank_data from node w1/)
  await scene.users.run('mallory', 'essaim backup restore bank_data')
  await deployAsAdmin('bank', compose)
  await assert.rejects(scene.run('essaim volume restore something'), /w1 says that this is data of volume bank_data/)
  assert.equal(await scene.run('essaim exec bank_app.1 cat /data/file'), 'real')
})

/** Which image and platforms a service gets, for each way to write the image's name and for each kind of client. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import { currentDirectory } from '../../../src/cli/stack/directory.ts'
import type { ReleasePlan } from '../../../src/shared/api-types/releases.ts'
import { loadComposeFiles } from '../../../src/shared/compose/load.ts'
import { toRelease } from '../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../src/shared/compose/running.ts'
import { DIGEST, ManagerApi } from '../../kit/manager-api.ts'
import { makeClients, type Clients } from '../cli/command-line.ts'

const OLD_DIGEST = `sha256:${'b'.repeat(64)}`

let api: ManagerApi
let clients: Clients
let lastId = 0

before(async () => {
  api = await ManagerApi.start()
  await api.raiseFeatureLevel()
  clients = await makeClients(() => api.socket, {})
})
after(async () => {
  clients.remove()
  await api[Symbol.asyncDispose]()
})

async function run(client: 'docker' | 'essaim', command: string): Promise<string> {
  const { status, stdout, stderr } = await clients[client](command.split(' '))
  assert.equal(status, 0, stderr)
  return stdout.trim()
}

/** Sends a request as an SDK does, which leaves the lookup of images to the daemon. */
async function post(path: string, body: object): Promise<unknown> {
  const options = { socketPath: api.socket, method: 'POST', path, headers: { 'Content-Type': 'application/json' } }
  const reply = await new Promise((resolve, reject) => {
    request(options, (response) => resolve(json(response)))
      .on('error', reject)
      .end(JSON.stringify(body))
  })
  assert.equal((reply as { message?: string }).message, undefined)
  return reply
}

const inspect = (name: string, field: string): Promise<string> =>
  run('docker', `service inspect -f {{${field}}} ${name}`)
const readImage = (name: string): Promise<string> => inspect(name, '.Spec.TaskTemplate.ContainerSpec.Image')
const readPlatforms = (name: string): Promise<string> => inspect(name, '.Spec.TaskTemplate.Placement.Platforms')

function toSpec(Name: string, Image: string, architectures: readonly string[]): object {
  const Platforms = architectures.map((Architecture) => ({ Architecture, OS: 'linux' }))
  return { Name, TaskTemplate: { ContainerSpec: { Image }, Placement: { Platforms } } }
}

async function create(image: string, architectures: readonly string[] = []): Promise<string> {
  const name = `web${++lastId}`
  await post('/services/create', toSpec(name, image, architectures))
  return name
}

async function update(name: string, image: string, architectures: readonly string[] = []): Promise<void> {
  const version = await inspect(name, '.Version.Index')
  await post(`/services/${name}/update?version=${version}`, toSpec(name, image, architectures))
}

for (const image of ['known', 'known:1', 'known:5000/app']) {
  test(`the daemon pins ${image} as Docker's client does`, async () => {
    const id = await run('docker', `service create --detach ${image}`)
    assert.equal(await readImage(await create(image)), await readImage(id))
  })
}

for (const pinned of ['gone', 'gone:latest']) {
  test(`a service of ${pinned} keeps its version if an image without a tag cannot be looked up`, async () => {
    const name = await create(`${pinned}@${OLD_DIGEST}`)
    await update(name, 'gone')
    assert.equal(await readImage(name), `gone:latest@${OLD_DIGEST}`)
  })
}

test('service update fails if it cannot look up the running tag, and docker stack deploy only warns', async () => {
  const file = join(clients.directory, 'gone.yml')
  writeFileSync(file, 'services: { web: { image: "gone:1" } }')
  await run('docker', `stack deploy --detach=true -c ${file} gone`)
  await run('docker', `service update --detach --image gone:1@${OLD_DIGEST} gone_web`)
  for (const client of ['docker', 'essaim'] as const) {
    const { status, stderr } = await clients[client]('service update --detach --image gone:1 gone_web'.split(' '))
    assert.equal(status, 1, client)
    assert.match(stderr, /cannot look up the current version of gone:1/)
  }
  await run('docker', `stack deploy --detach=true -c ${file} gone`)
  assert.equal(await readImage('gone_web'), `gone:1@${OLD_DIGEST}`)
})

test("an SDK's update drops the old image's platforms if the new image lacks one", async () => {
  for (const old of [['arm64'], ['amd64', 'arm64']]) {
    const name = await create(`old:1@${OLD_DIGEST}`, old)
    await update(name, 'known:2', old)
    assert.equal(await readPlatforms(name), '[{amd64 linux}]')
  }
})

test("an SDK's update keeps platforms that the new image supports, or that the user has just chosen", async () => {
  const name = await create('known:1', ['x86_64'])
  await update(name, 'known:2', ['x86_64'])
  assert.equal(await readPlatforms(name), '[{x86_64 linux}]')
  await update(name, 'known:3', ['arm64'])
  assert.equal(await readPlatforms(name), '[{arm64 linux}]')
})

for (const [flags, expected] of [
  ['--image known:2', '[{amd64 linux}]'],
  [`--image known:2@${DIGEST}`, '[]'],
  ['--env-add A=1', '[{arm64 linux}]'],
]) {
  test(`essaim service update ${flags} leaves a service of arm64 with the platforms ${expected}`, async () => {
    const name = await create(`old:1@${OLD_DIGEST}`, ['arm64'])
    await run('essaim', `service update --detach ${flags} ${name}`)
    assert.equal(await readPlatforms(name), expected)
  })
}

/** Deploys a file that names `written`, and makes its service run `running`. Returns a function that plans it again. */
async function deploy(written: string, running: string) {
  const stack = `shop${++lastId}`
  const file = join(clients.directory, `${stack}.yml`)
  writeFileSync(file, `services: { web: { image: "${written}" } }`)
  await run('docker', `stack deploy --detach=true -c ${file} ${stack}`)
  await run('docker', `service update --detach --no-resolve-image --image ${running} ${stack}_web`)
  const project = loadComposeFiles([file], { directory: currentDirectory(), environment: {} })
  const release = toRelease(project, { stack, running: NOTHING_RUNS }).request
  return async (ResolveImage: string, Confirmed: readonly string[] = []) => {
    const plan = (await post(`/stacks/${stack}/plan`, {
      ...release,
      ResolveImage,
      Confirmed,
      KeepsImages: true,
    })) as ReleasePlan
    return plan.Changes
  }
}

for (const written of ['known:latest', 'known', 'docker.io/library/known:latest']) {
  test(`only --pull gives a stack a new version of ${written}`, async () => {
    const plan = await deploy(written, `known:latest@${OLD_DIGEST}`)
    assert.equal((await plan('always', ['pull'])).length, 1)
    assert.deepEqual(await plan('always'), [])
    assert.deepEqual(await plan('changed'), [])
    assert.deepEqual(await plan('never'), [])
  })
}

for (const written of ['app:latest', 'app', 'docker.io/library/app']) {
  test(`an admin's release keeps the image that a deployer has loaded as ${written}`, async () => {
    const plan = await deploy(written, `user.invalid/ci/app:latest@${OLD_DIGEST}`)
    assert.deepEqual(await plan('always'), [])
  })
}

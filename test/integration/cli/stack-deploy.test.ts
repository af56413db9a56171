/**
 * `essaim stack deploy` would change nothing in the services that `docker stack deploy` creates from each form of a
 * file.
 */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import type { ReleasePlan, ReleaseRequest } from '../../../src/shared/api-types/releases.ts'
import { currentDirectory } from '../../../src/cli/stack/directory.ts'
import { loadComposeFiles } from '../../../src/shared/compose/load.ts'
import { toRelease } from '../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../src/shared/compose/running.ts'
import { ManagerApi } from '../../kit/manager-api.ts'
import { makeClients, type Clients } from './command-line.ts'
import { FILES, FORMS, RESOURCES, serviceOf } from './stack-forms.ts'

type Client = 'docker' | 'essaim'

const VARIABLES = { FROM_CLIENT: 'mine' }
/** Compose reads these forms differently. */
const AS_IN_COMPOSE = [
  'volumes in short',
  'volumes in parts',
  'no entry point',
  'a command that would need a shell',
  'what has no effect',
  'the network of the host',
  'a virtual address',
  'no restarts of a plain file',
]

let api: ManagerApi
let clients: Clients
let file: string

before(async () => {
  api = await ManagerApi.start()
  await api.raiseFeatureLevel()
  clients = await makeClients(() => api.socket, VARIABLES)
  const directory = join(clients.directory, 'stack')
  mkdirSync(directory)
  for (const [name, text] of Object.entries(FILES)) writeFileSync(join(directory, name), text)
  file = join(directory, 'stack.yml')
  await succeeds('docker', ['network', 'create', '--driver', 'overlay', 'outer'])
  await succeeds('docker', ['secret', 'create', 's', join(directory, 'secret.txt')])
  await succeeds('docker', ['config', 'create', 'c', join(directory, 'config.txt')])
  writeForms([])
  await succeeds('docker', [
    'stack',
    'deploy',
    '--detach=true',
    '--resolve-image=never',
    '--compose-file',
    file,
    'shop',
  ])
})
after(async () => {
  clients.remove()
  await api[Symbol.asyncDispose]()
})

async function succeeds(client: Client, command: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await clients[client](command)
  assert.equal(status, 0, `${client} ${command.join(' ')}: ${stderr}`)
  return stdout
}

function writeForms(leftOut: readonly string[]): void {
  const services = Object.entries(FORMS).map(([what, lines], at) =>
    leftOut.includes(what) ? '' : serviceOf(`s${at}`, lines),
  )
  writeFileSync(file, `version: "3.13"\n${RESOURCES}services:\n${services.join('')}`)
}

function call(method: string, path: string, body?: object): Promise<unknown> {
  const options = { socketPath: api.socket, method, path, headers: { 'Content-Type': 'application/json' } }
  return new Promise((resolve, reject) => {
    request(options, (response) => resolve(json(response)))
      .on('error', reject)
      .end(JSON.stringify(body))
  })
}

function convert(): ReleaseRequest {
  const project = loadComposeFiles([file], { directory: currentDirectory(), environment: VARIABLES })
  return toRelease(project, { stack: 'shop', running: NOTHING_RUNS }).request
}

async function assertNoChange(desired: ReleaseRequest): Promise<void> {
  const plan = (await call('POST', '/stacks/shop/plan', { ...desired, ResolveImage: 'never' })) as Partial<ReleasePlan>
  // Each deployment runs the three jobs.
  assert.deepEqual(
    plan.Changes?.map(({ Action }) => Action),
    ['run', 'run', 'run'],
    JSON.stringify(plan),
  )
}

test("the first deployment after Docker's client shows the differences, and asks", async () => {
  // Compose's meaning of these two is an error, and errors come before questions.
  writeForms(['no entry point', 'what has no effect'])
  const deployed = await clients.essaim(['stack', 'deploy', '--resolve-image=never', '-c', file, 'shop'])
  assert.equal(deployed.status, 1)
  assert.match(deployed.stderr, /networks\.host.*not been deployed with essaim.*Nothing was changed\. .* --confirm/s)
})

test("a deployment gives the same services as Docker's client, except where Compose differs", async () => {
  writeForms(AS_IN_COMPOSE)
  const desired = convert()
  assert.equal(desired.Services.length, Object.keys(FORMS).length - AS_IN_COMPOSE.length)
  await assertNoChange(desired)
})

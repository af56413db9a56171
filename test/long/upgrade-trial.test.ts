/**
 * The package of the previous build tries this build, and comes back. What was deployed during the trial must be
 * readable for the previous build, so this fails for a new format that does not wait for its feature level.
 */
import assert from 'node:assert/strict'
import { mkdirSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { writeDemoRootfs } from '../../deploy/quickstart/demo-image.ts'
import { VERSION } from '../../src/cli/version.ts'
import type { StackSpecs } from '../../src/shared/api-types/releases.ts'
import { OLDEST_LEVEL } from '../../src/shared/base/feature-level.ts'
import { eventually, ROOT } from '../kit/cluster.ts'
import { importServers, NODE_MOUNTS, SERVER_HEALTH } from '../kit/graceful-server.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { PREVIOUS_COMMIT } from '../kit/previous-commit.ts'
import { startLoad } from '../kit/steady-load.ts'
import { SystemdMachines, TIMEOUT_MS } from '../kit/systemd-machine.ts'
import { TestRelease } from '../kit/test-release.ts'

const ADDRESS = '192.0.2.11'
const WORKER_ADDRESS = '192.0.2.12'
const REQUESTS_PER_SECOND = 50
/** Each release adds its page to the volume, in a migration. */
const COMPOSE = `services:
  migrate:
    build: .
    command: [sh, -c, 'cat /page >>/data/index.html']
    volumes: [data:/data]
  web:
    build: .
    command: [httpd, -f, -h, /data]
    volumes: [data:/data]
    ports: ['8080:80']
    stop_grace_period: 100ms
    depends_on: { migrate: { condition: service_completed_successfully } }
    deploy: { update_config: { monitor: 1ms } }
volumes: { data: }
`
let all: SystemdMachines
let newPackage: string

async function deploy(client: 'essaim' | 'old-essaim', page: string): Promise<void> {
  all.write('shop/page', `${page} `)
  await all.run(`${client} stack deploy -c shop/compose.yaml shop`)
}

const visit = (): Promise<string> => all.run(`curl -sS --retry 5 --retry-all-errors http://${ADDRESS}:8080/`)
const onEach = (script: string): Promise<string[]> => Promise.all(all.machines.map((machine) => machine.run(script)))
const readVersions = (): Promise<string[]> => onEach('essaim version --format {{.Server.Version}} | sed s/.*essaim.//')
const listUrls = (): readonly string[] =>
  all.machines.flatMap(({ address }) => [`http://${address}/`, `http://${address}:8081/`])

async function readFeatureLevel(): Promise<number | undefined> {
  const reply = await all.machines[0]!.run('curl -sSf --unix-socket /run/essaim.sock http://essaim/stacks/shop')
  return (JSON.parse(reply) as StackSpecs).FeatureLevel
}

async function listWorkloads() {
  return {
    containers: await onEach("essaim inspect --format '{{.Id}} {{.State.Pid}}' $(essaim ps --quiet) | sort"),
    tasks: await all.run("essaim service ps --format '{{.ID}} {{.Node}} {{.DesiredState}}' shop_web busy"),
  }
}

/** Runs `swarm upgrade`, and asserts that no request fails, no container restarts and no task moves. */
async function upgradeUnderLoad(flags: string): Promise<void> {
  const workloads = await listWorkloads()
  using load = startLoad(all, listUrls(), REQUESTS_PER_SECOND)
  await all.run(`essaim swarm upgrade ${flags}`)
  assert.deepEqual(await eventually('the API', listWorkloads, TIMEOUT_MS), workloads)
  const { responses, failures, losses } = await load.stop()
  console.log(`${responses} requests got a response`)
  assert.deepEqual(failures, {}, JSON.stringify(losses))
  assert.ok(responses > 100)
}

/** Creates the service that takes the load, through the HTTP ingress and a published port. */
async function createBusyService(): Promise<void> {
  const docker = (...args: string[]) => all.run(`old-essaim ${args.map((arg) => `'${arg}'`).join(' ')}`)
  await importServers([{ docker }], 'busy', 1)
  await docker('http', 'enable')
  await docker(
    ...'service create --quiet --name busy --replicas 2 --publish 8081:80'.split(' '),
    '--label=traefik.http.routers.busy.rule=PathPrefix(`/`)',
    '--label=traefik.http.services.busy.loadbalancer.server.port=80',
    ...NODE_MOUNTS.map((word) => word.replace(join(ROOT, 'node_modules'), '/opt')),
    ...SERVER_HEALTH,
    'busy:1',
  )
  for (const url of listUrls()) await eventually(url, () => all.run(`curl -fsS ${url}`))
}

before(async () => {
  all = await SystemdMachines.start('trial', 2)
  for (const directory of ['old', 'new']) mkdirSync(join(all.directory, directory))
  const oldPackage = new TestRelease(join(all.directory, 'old'), buildPrevious()).current
  newPackage = new TestRelease(join(all.directory, 'new')).current
  symlinkSync(join(ROOT, 'bin/essaim'), join(all.directory, 'bin/essaim'))
  symlinkSync(join(buildPrevious(), 'bin/essaim'), join(all.directory, 'bin/old-essaim'))
  await all.run(`essaim swarm init --ssh root@${ADDRESS} --package ${oldPackage}`)
  await all.run(`essaim node add root@${WORKER_ADDRESS}`)
  await all.run('old-essaim context use $(essaim context show)')
  await createBusyService()

  const { directory, archive } = await writeDemoRootfs()
  await all.run(`old-essaim import ${archive} base:1`).finally(() => rmSync(directory, { recursive: true }))
  all.write('shop/compose.yaml', COMPOSE)
  all.write('shop/Dockerfile', 'FROM base:1\nCOPY page /page\n')
  await deploy('old-essaim', 'before')
})
after(() => all[Symbol.asyncDispose]())

test(`a cluster of ${PREVIOUS_COMMIT} tries this build, deploys, and rolls back with that deployment`, async () => {
  const oldVersions = await readVersions()
  await upgradeUnderLoad(`--trial --package ${newPackage}`)
  assert.deepEqual(await readVersions(), [VERSION, VERSION])
  const workloads = await listWorkloads()
  await deploy('essaim', 'before')
  assert.deepEqual(await listWorkloads(), workloads, 'an unchanged project keeps its tasks')
  await deploy('essaim', 'trial')
  assert.equal(await readFeatureLevel(), OLDEST_LEVEL, 'new formats wait for the end of the trial')

  await upgradeUnderLoad('--undo')
  assert.deepEqual(await readVersions(), oldVersions)
  assert.equal(await visit(), 'before trial')
})

test('the previous build restores the point from the migration during the trial', async () => {
  await all.run('old-essaim stack rollback --data shop')
  assert.equal(await visit(), 'before')
  await deploy('old-essaim', 'trial')
})

test('the previous build then takes a deployment from the new client, and returns to that of the trial', async () => {
  await deploy('essaim', 'undone')
  await all.run('old-essaim stack rollback shop')
  assert.equal(await all.run('old-essaim exec shop_web.1 cat /page'), 'trial')
})

test('after the real upgrade, the stack takes the next deployment', async () => {
  await upgradeUnderLoad(`--package ${newPackage}`)
  await deploy('essaim', 'upgraded')
  assert.equal(await visit(), 'before trial undone upgraded')
})

test('the upgraded cluster runs a command on earlier data of the old stack', async () => {
  await all.run('essaim volume point create shop_data')
  const time = new Date().toISOString()
  await all.run("essaim exec shop_web.1 sh -c 'echo lost >/data/index.html'")
  assert.match(
    await all.run(`essaim stack run --at ${time} shop web cat /data/index.html`),
    /before trial undone upgraded/,
  )
  assert.equal(await visit(), 'lost')
})

/**
 * The package of the previous build tries this build, and comes back. What was deployed during the trial must be
 * readable for the previous build, so this fails for a new format that does not wait for its feature level.
 */
import assert from 'node:assert/strict'
import { mkdirSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { writeDemoRootfs } from '../../deploy/quickstart/demo-image.ts'
import { eventually, ROOT } from '../kit/cluster.ts'
import { NEXT_VERSION } from '../kit/next-release.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { PREVIOUS_COMMIT } from '../kit/previous-commit.ts'
import { SystemdMachines, TIMEOUT_MS } from '../kit/systemd-machine.ts'
import { TestRelease } from '../kit/test-release.ts'

const ADDRESS = '192.0.2.11'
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
const readVersion = (): Promise<string> => all.run('essaim version --format {{.Server.Version}}')

async function upgradeKeepingContainers(flags: string): Promise<void> {
  const listContainers = () => all.run("essaim inspect --format '{{.Id}} {{.State.Pid}}' $(essaim ps --quiet)")
  const containers = await listContainers()
  await all.run(`essaim swarm upgrade ${flags}`)
  assert.equal(await eventually('the API', listContainers, TIMEOUT_MS), containers)
}

before(async () => {
  all = await SystemdMachines.start('trial', 1)
  for (const directory of ['old', 'new']) mkdirSync(join(all.directory, directory))
  const oldPackage = new TestRelease(join(all.directory, 'old'), buildPrevious()).current
  newPackage = new TestRelease(join(all.directory, 'new')).buildNext(0)
  symlinkSync(join(ROOT, 'bin/essaim'), join(all.directory, 'bin/essaim'))
  symlinkSync(join(buildPrevious(), 'bin/essaim'), join(all.directory, 'bin/old-essaim'))
  await all.run(`essaim swarm init --ssh root@${ADDRESS} --package ${oldPackage}`)
  await all.run('old-essaim context use $(essaim context show)')

  const { directory, archive } = await writeDemoRootfs()
  await all.run(`old-essaim import ${archive} base:1`).finally(() => rmSync(directory, { recursive: true }))
  all.write('shop/compose.yaml', COMPOSE)
  all.write('shop/Dockerfile', 'FROM base:1\nCOPY page /page\n')
  await deploy('old-essaim', 'before')
})
after(() => all[Symbol.asyncDispose]())

test(`a cluster of ${PREVIOUS_COMMIT} tries this build, deploys, and rolls back with that deployment`, async () => {
  const oldVersion = await readVersion()
  await upgradeKeepingContainers(`--trial --package ${newPackage}`)
  assert.equal((await readVersion()).split('+essaim.')[1], NEXT_VERSION)
  await deploy('essaim', 'trial')

  await upgradeKeepingContainers('--undo')
  assert.equal(await readVersion(), oldVersion)
  assert.equal(await visit(), 'before trial')
})

test('the previous build then takes a deployment from the new client, and returns to that of the trial', async () => {
  await deploy('essaim', 'undone')
  await all.run('old-essaim stack rollback shop')
  assert.equal(await all.run('old-essaim exec shop_web.1 cat /page'), 'trial')
})

test('after the real upgrade, the client of the previous build still deploys', async () => {
  await upgradeKeepingContainers(`--package ${newPackage}`)
  await deploy('old-essaim', 'upgraded')
  assert.equal(await visit(), 'before trial undone upgraded')
})

/** Follows "Upgrade with stopped nodes" in docs/guides/upgrade.md, from the package of the first build. */
// Needs: first-build
import assert from 'node:assert/strict'
import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { writeDemoRootfs } from '../../deploy/quickstart/demo-image.ts'
import { VERSION } from '../../src/cli/version.ts'
import type { StackSpecs } from '../../src/shared/api-types/releases.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { eventually, ROOT } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { buildCommit } from '../kit/previous-build.ts'
import { FIRST_COMMIT } from '../kit/previous-commit.ts'
import { SystemdMachines, type SystemdMachine } from '../kit/systemd-machine.ts'
import { TestRelease } from '../kit/test-release.ts'

const GUIDE = commandsOf(join(ROOT, 'docs/guides/upgrade.md')).get('Upgrade with stopped nodes') ?? []
const START_TIMEOUT_MS = 180_000

/** The database logs its starts and stops in its volume. The site shows a secret, a config and that log. */
const STACK = `version: '3.8'
services:
  db:
    image: base:1
    command: [sh, -c, 'trap "echo stopped >>/data/log; exit" TERM; echo started >>/data/log; httpd -f -h /data & wait']
    volumes: [data:/data]
    deploy: { placement: { constraints: [node.role==worker] } }
  web:
    image: base:1
    command: [sh, -c, 'until wget -q -O /tmp/log http://db/log; do sleep 1; done; cat /run/secrets/key /page /tmp/log >/tmp/index.html; exec httpd -f -h /tmp']
    stop_grace_period: 100ms
    ports: ['8080:80']
    secrets: [key]
    configs: [page]
    deploy: { placement: { constraints: [node.hostname==m2] } }
volumes: { data: }
secrets: { key: { file: key } }
configs: { page: { file: page } }
`
let all: SystemdMachines
let m1: SystemdMachine
let m2: SystemdMachine
let worker: SystemdMachine

const copy = (file: string, { address }: SystemdMachine, target: string): Promise<string> =>
  all.run(`ssh root@${address} 'cat >/root/${target}' <${file}`)
const run = (machine: SystemdMachine, script: string): Promise<string> => machine.run(`cd /root; ${script}`)

async function untilPage(expected: string): Promise<void> {
  const check = async (): Promise<boolean> => {
    assert.equal(await all.run(`echo $(curl -fsS --max-time 5 http://${m1.address}:8080/)`), expected)
    return true
  }
  await eventually(`the page "${expected}"`, check, START_TIMEOUT_MS).catch(async (error: unknown) => {
    await all.printLogs()
    throw error
  })
}

async function installPackages(): Promise<void> {
  for (const directory of ['old', 'new']) mkdirSync(join(all.directory, directory))
  const oldPackage = new TestRelease(join(all.directory, 'old'), buildCommit(FIRST_COMMIT)).current
  const newPackage = new TestRelease(join(all.directory, 'new')).current
  const { directory, archive } = await writeDemoRootfs()
  const install = async (machine: SystemdMachine): Promise<void> => {
    await copy(oldPackage, machine, 'old.deb')
    await copy(newPackage, machine, 'essaim_NEW_amd64.deb')
    await copy(archive, machine, 'base.tar')
    await run(machine, 'apt-get install --yes ./old.deb; essaim image import base.tar base:1')
  }
  await Promise.all(all.machines.map(install)).finally(() => rmSync(directory, { recursive: true }))
}

before(async () => {
  all = await SystemdMachines.start('stopped', 3)
  ;[m1, m2, worker] = all.machines as [SystemdMachine, SystemdMachine, SystemdMachine]
  await installPackages()
  await run(m1, `essaim swarm init --advertise-addr ${m1.address}`)
  for (const [machine, role] of [
    [m2, 'manager'],
    [worker, 'worker'],
  ] as const) {
    const token = await run(m1, `essaim swarm join-token --quiet ${role}`)
    await run(machine, `essaim swarm join --token ${token} ${m1.address}:2377`)
  }
  all.write('shop.yml', STACK)
  await copy('shop.yml', m1, 'shop.yml')
  await run(m1, 'echo hunter2 >key; echo hello >page; essaim stack deploy -c shop.yml shop')
  await run(worker, "essaim run --name plain base:1 sh -c 'echo again >>/file; cat /file'")
  await untilPage('hunter2 hello started')
})
after(() => all[Symbol.asyncDispose]())

test('a cluster of the first build is upgraded with stopped nodes, and keeps its data', async () => {
  const [disable = '', reboot = '', install = '', ...rest] = GUIDE
  assert.deepEqual(rest, [])
  const listNodes = () => run(m2, "essaim node ls --format '{{.ID}} {{.Status}}'")
  const nodes = await listNodes()

  for (const machine of [m1, m2, worker]) {
    await run(machine, disable)
    // The connection may end before the command does.
    await all.try(`ssh root@${machine.address} ${reboot}`)
  }
  for (const machine of all.machines) {
    const isBack = async () => machine.boots === 2 && (await all.run(`ssh root@${machine.address} echo up`)) === 'up'
    await eventually(`${machine.name} to boot`, isBack, START_TIMEOUT_MS)
    await machine.run('! systemctl is-active essaimd')
  }
  for (const machine of [worker, m1, m2]) await run(machine, `${install} --yes`)

  await untilPage('hunter2 hello started stopped started')
  await eventually('the same nodes', async () => (await listNodes()) === nodes)
  for (const machine of all.machines)
    assert.ok((await run(machine, 'essaim version --format {{.Server.Version}}')).endsWith(VERSION))
  assert.equal(await run(worker, 'essaim start --attach plain'), 'again\nagain')
})

test('the upgraded cluster has the features of this build', async () => {
  await eventually('the feature level', async () => {
    const reply = await run(m1, 'curl -sSf --unix-socket /run/essaim.sock http://essaim/stacks/shop')
    return (JSON.parse(reply) as StackSpecs).FeatureLevel === FEATURE_LEVEL
  })
  const point = await eventually('a restore point', () => run(m1, 'essaim volume point create shop_data'))
  await run(m1, `essaim volume restore --point ${point} --as copy shop_data`)
})

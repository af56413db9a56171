/** The files in an image's `VOLUME` and in anonymous volumes belong to their slot. The stack is a deployer's. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'
import { runningTask, volumesNamed } from '../kit/volumes.ts'

const SETTINGS = `
    entrypoint: [sleep, '9999']
    healthcheck: { disable: true }
    stop_grace_period: 100ms
    deploy: { update_config: { monitor: 1ms }, restart_policy: { delay: 100ms } }`

const toCompose = (version: number, name = 'web'): string => `
services:
  ${name}:
    image: blog:1
    environment: { VERSION: '${version}' }
    volumes: [/notes, /app/node_modules]${SETTINGS}
  built:
    build: .${SETTINGS}
`
const WRITE = 'for path in /uploads /notes /tmp /app/node_modules; do echo "$path" >"$path/file"; done'
const READ = 'cat /uploads/file /notes/file /tmp/file /app/node_modules/file 2>/dev/null | xargs'

let cluster: TestCluster
let users: TestUsers
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2slot', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1', [m1])])
  await m1.docker('commit', '--change', 'VOLUME /uploads /tmp', await m1.docker('create', 'demo:1'), 'blog:1')
  await users.run('local', 'essaim api enable')
  await users.add('dev', '--role deployer --stack shop', '--image blog')
  users.write('Dockerfile', 'FROM blog:1\nCOPY start /\nCOPY theme /theme\nVOLUME /theme')
  await users.run('local', 'mkdir theme; echo one | tee start theme/same >theme/style')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

async function shell(service: string, script: string): Promise<string> {
  const { host, container } = await runningTask(cluster, m1, service)
  return await host.docker('exec', container, 'sh', '-c', script)
}

function deploy(compose: string, flags = ''): Promise<string> {
  users.write('compose.yaml', compose)
  return users.run('dev', `essaim stack deploy ${flags} shop 2>&1`)
}

/** Runs the action, and waits until the slot has another task. */
async function replacing(service: string, action: (host: TestHost, container: string) => Promise<unknown>) {
  const old = await runningTask(cluster, m1, service)
  await action(old.host, old.container)
  await eventually('a new task', async () => (await runningTask(cluster, m1, service)).id !== old.id)
}

test('the plan says which volumes are data, and what that costs', async () => {
  const output = (await deploy(toCompose(1))).replaceAll(/\s+/g, ' ')
  assert.match(output, /shop_web\.uploads\.1.{1,5}keeps \/uploads, so updates stop the old task first/)
  assert.match(output, /shop_web:\/tmp.{1,5}scratch space/)
  assert.match(output, /shop_built\.theme\.1.{1,5}keeps \/theme/)
  assert.match(output, /the volume shop_built\.uploads\.1 keeps \/uploads/, 'the volume of the base image')
  await users.run('dev', 'essaim stack diff --exit-code shop')
})

test('data survives a release, a removed container, a rollback and a drain, and scratch space does not', async () => {
  await shell('shop_web', WRITE)
  await replacing('shop_web', () => deploy(toCompose(2)))
  assert.equal(await shell('shop_web', READ), '/uploads /notes')
  await replacing('shop_web', (host, container) => host.docker('rm', '--force', container))
  await replacing('shop_web', () => users.run('dev', 'essaim stack rollback shop'))
  await replacing('shop_web', (host) => m1.docker('node', 'update', '--availability', 'drain', host.name))
  assert.equal(await shell('shop_web', READ), '/uploads /notes')
  for (const name of ['m1', 'w1']) await m1.docker('node', 'update', '--availability', 'active', name)
})

test('a one-off command gets volumes of its own', async () => {
  const output = await users.run('dev', "essaim stack run --entrypoint sh shop web -c 'echo in; ls /uploads /notes'")
  assert.match(output, /^in/)
  assert.doesNotMatch(output, /file/)
})

test('the exported file has anonymous volumes, and its deployment changes nothing', async () => {
  await users.run('dev', 'essaim stack export shop >exported.yaml; essaim stack diff --exit-code -c exported.yaml shop')
  assert.doesNotMatch(await users.run('local', 'cat exported.yaml'), /Task\.Slot/)
})

test('a release names the changes of a build that a volume hides, and only those', async () => {
  await shell('shop_built', 'echo kept >/uploads/file')
  await users.run('local', 'echo two >start')
  assert.doesNotMatch(await deploy(toCompose(2)), /does\s+not\s+see/)
  await users.run('local', 'echo two >theme/style')
  const output = (await deploy(toCompose(2))).replaceAll(/\s+/g, ' ')
  assert.match(output, /shop_built does not see what this build changes in \/theme, such as style, because/)
  assert.doesNotMatch(output, /changes in \/uploads/)
  assert.equal(await shell('shop_built', 'cat /theme/style /uploads/file | xargs'), 'one kept')
})

test('a renamed service is asked about, and a removed stack finds its files again', async () => {
  await assert.rejects(deploy(toCompose(2, 'www'), '--prune'), /shop_www\s+would\s+no\s+longer\s+have\s+the\s+files/)
  await users.run('dev', 'essaim stack rm shop')
  await eventually('the new stack', () => deploy(toCompose(3)))
  assert.equal(await shell('shop_web', READ), '/uploads /notes')
})

test("Docker's client keeps Swarm's meaning, and the first release adopts the running task's volumes", async () => {
  const compose = toCompose(1).replace(/ {2}built:.*/s, '')
  users.write('old.yaml', compose)
  await users.run('local', 'docker stack deploy -c old.yaml old')
  await shell('old_web', WRITE)
  assert.deepEqual(await volumesNamed(m1, 'old_web.uploads.1'), [])
  const { id, host, container } = await runningTask(cluster, m1, 'old_web')

  await users.run('local', 'essaim stack deploy -c old.yaml old')
  const mounts = (): Promise<string> => host.docker('inspect', '--format', '{{json .Mounts}}', container)
  await eventually('the new names', async () => /old_web\.notes\.1.*old_web\.uploads\.1/.test(await mounts()))
  assert.equal((await runningTask(cluster, m1, 'old_web')).id, id)
  await shell('old_web', 'echo later >>/uploads/file')

  await host.killDaemon('SIGKILL')
  await host.startDaemon()
  users.write('old.yaml', compose.replace("VERSION: '1'", "VERSION: '2'"))
  await replacing('old_web', () =>
    eventually('the update', () => users.run('local', 'docker stack deploy -c old.yaml old')),
  )
  assert.equal(await shell('old_web', READ), '/uploads later /notes')
})

/** The usual stacks of Portainer's agent, cAdvisor and log collectors mount /var/lib/docker or a part of it. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, PRODUCT, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { findToken } from '../kit/consent.ts'

const VOLUMES = '/var/lib/docker/volumes'
const SOCKET = '/var/run/docker.sock'

const toService = (...volumes: readonly string[]) => ({
  image: 'demo:1',
  command: 'sleep 1d',
  stop_grace_period: '0s',
  volumes,
  deploy: { mode: 'global', update_config: { monitor: '1ms' } },
})
const SERVICES = {
  agent: toService(`${SOCKET}:${SOCKET}`, `${VOLUMES}:${VOLUMES}`),
  cadvisor: toService('/:/rootfs:ro', '/var/run:/var/run:ro', '/sys:/sys:ro', '/var/lib/docker/:/var/lib/docker:ro'),
  logs: toService('/var/lib/docker/containers:/var/lib/docker/containers:ro'),
}

let cluster: TestCluster
let m1: TestHost
let file: string

const onHost = (script: string): Promise<string> => m1.host.run(['sh', '-ec', script])

before(async () => {
  cluster = await TestCluster.start({ name: 'e2droot', hosts: ['m1'] })
  m1 = cluster.host('m1')
  // The host gets its own /var/lib, because the test deletes /var/lib/docker.
  await onHost('mount -t tmpfs lib /var/lib')
  // The package essaim-docker creates the second link.
  await onHost(`ln -s ${m1.socket} /run/essaim.sock; ln -s essaim.sock /run/docker.sock`)
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage('demo:1')
  await m1.docker('run', '--rm', '-v', 'notes:/data', 'demo:1', 'sh', '-c', 'echo essaim >/data/owner')
  file = join(m1.host.stateDir, 'tools.json')
  writeFileSync(file, JSON.stringify({ version: '3.8', services: SERVICES }))
})
after(() => cluster[Symbol.asyncDispose]())

async function inService(name: string, ...command: readonly string[]): Promise<string> {
  const id = await eventually(name, async () => (await m1.docker('ps', '-qf', `name=${name}`)) || false)
  return m1.docker('exec', id, ...command)
}

async function assertWorks(stack: string, output: string): Promise<void> {
  assert.match(output, /_logs: \/var\/lib\/docker\/containers belongs to dockerd.*log driver/)
  assert.doesNotMatch(output, /_agent.*\/var\/lib\/docker|cannot start/)
  assert.equal(await inService(`${stack}_agent`, 'cat', `${VOLUMES}/notes/_data/owner`), 'essaim')
  assert.equal(await inService(`${stack}_logs`, 'ls', '/var/lib/docker/containers'), '')
  assert.equal(await inService(`${stack}_cadvisor`, 'ls', '/var/lib/docker'), 'containers')
}

/** Returns whose volumes a container sees that also mounts these sockets. */
function readOwner(...sockets: readonly string[]): Promise<string> {
  const mounts = sockets.map((socket) => `--volume=${socket}:/engine.sock`)
  return m1.docker('run', '--rm', ...mounts, '-v', `${VOLUMES}/:/v:ro`, 'demo:1', 'cat', '/v/notes/_data/owner')
}

test('the stacks start with "docker stack deploy", and the agent sees the volumes', async () => {
  const { status, stderr } = await m1.tryDocker('stack', 'deploy', '-c', file, 'first')
  assert.equal(status, 0, stderr)
  // Docker's client drops the warnings of a stack's new services, and prints those of its updates.
  const again = await m1.tryDocker('stack', 'deploy', '-c', file, 'first')
  await assertWorks('first', again.stderr)
})

test('cleaning /var/lib/docker deletes no volume', async () => {
  assert.equal(await onHost('find /var/lib/docker ! -type d'), '')
  await m1.docker('run', '--rm', '-v', '/var/lib/docker:/d', 'demo:1', 'sh', '-c', 'rm -rf /d/*/* /d/*')
  await onHost('rm -rf /var/lib/docker/*/* /var/lib/docker')
  assert.equal(await readOwner(), 'essaim')
})

test('the stacks start with "essaim stack deploy"', async () => {
  const deploy = (...flags: readonly string[]) =>
    runCommand(join(PRODUCT, 'bin/essaim'), [
      '-H',
      `unix://${m1.socket}`,
      'stack',
      'deploy',
      '-c',
      file,
      ...flags,
      'second',
    ])
  const refusal = await deploy()
  const { status, stdout, stderr } = await deploy('--confirm', findToken(refusal.stdout + refusal.stderr))
  assert.equal(status, 0, stderr)
  await assertWorks('second', stdout + stderr)
})

test('a container without the socket gets the volumes that a removed dockerd has left', async () => {
  await onHost(`mkdir -p ${VOLUMES}/notes/_data; echo dockerd >${VOLUMES}/notes/_data/owner`)
  assert.deepEqual([await readOwner(), await readOwner(SOCKET)], ['dockerd', 'essaim'])
})

test("if docker.sock is not Essaim's, the volumes match the container's socket", async () => {
  await onHost('rm /run/docker.sock; touch /run/docker.sock')
  assert.deepEqual([await readOwner(SOCKET), await readOwner('/run/essaim.sock')], ['dockerd', 'essaim'])
  await onHost('rm -r /var/lib/docker')
  await assert.rejects(readOwner(SOCKET), /No such file/)
})

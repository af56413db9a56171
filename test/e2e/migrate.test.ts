/** A short move from a real dockerd. test/long has databases, failures and Compose. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { listInspectedFields } from '../../src/cli/migrate/docker/container-fields.ts'
import type { ContainerInspect } from '../../src/shared/api-types/containers.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { dockerVolume, Laptop, startDockerd } from '../kit/docker-hosts.ts'

let cluster: TestCluster
let m1: TestHost, old: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2mig', prefix: '198.18.213', hosts: ['m1'] })
  m1 = cluster.host('m1')
  old = await startDockerd(cluster, await cluster.network.addHost('old', 21))
})
after(() => cluster[Symbol.asyncDispose]())

test('Essaim and dockerd each explain why they cannot join the other', async () => {
  const tryToJoin = async (node: TestHost, manager: TestHost): Promise<string> => {
    await manager.docker('swarm', 'init', '--advertise-addr', manager.address)
    const token = await manager.docker('swarm', 'join-token', '-q', 'worker')
    return (await node.tryDocker('swarm', 'join', '--token', token, `${manager.address}:2377`)).stderr
  }
  assert.match(await tryToJoin(m1, old), /Essaim cannot join.*essaim migrate/)
  await old.docker('swarm', 'leave', '--force')
  assert.match(await tryToJoin(old, m1), /dockerd cannot join.*essaim migrate/)
})

test('a service moves with its image, its secret and what it writes when it stops', async () => {
  await old.docker('swarm', 'init', '--advertise-addr', old.address)
  await cluster.importDemoImage('box:1', [old])
  const secret = join(old.host.stateDir, 'secret')
  writeFileSync(secret, 'hush')
  await old.docker('secret', 'create', 'key', secret)
  const script = 'trap "echo stopped >/data/last; exit" TERM; touch /data/last; sleep 1d & wait'
  await old.docker(
    ...[
      'service',
      'create',
      '--detach',
      '--name',
      'notes',
      '--no-resolve-image',
      '--no-healthcheck',
      '--secret',
      'key',
    ],
    ...['--mount', 'source=notes,target=/data', '--entrypoint', 'sh', 'box:1', '-c', script],
  )
  await eventually('the task', async () => readFileSync(join(dockerVolume(old, 'notes'), 'last'), 'utf8') === '')
  await eventually('its report', async () => (await old.docker('service', 'ls', '--format', '{{.Replicas}}')) === '1/1')
  for (const id of (await old.docker('ps', '-q')).split('\n')) {
    const fields = listInspectedFields((await old.api('GET', `/containers/${id}/json`)).body as ContainerInspect)
    assert.deepEqual(
      fields.filter(({ row }) => row === undefined),
      [],
      'each field of dockerd needs a row',
    )
  }
  await new Laptop(cluster).succeed(`essaim migrate --from unix://${old.socket} notes`)
  assert.equal(await m1.docker('exec', 'notes.1', 'cat', '/data/last', '/run/secrets/key'), 'stopped\nhush')
  assert.equal(await old.docker('ps', '-q'), '')
})

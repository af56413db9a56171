/** Moves Compose projects from a dockerd with containerd's image store, which is the default since Docker 29. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DOCKERD_26 } from '../bench/kit/engines.ts'
import { runCommand, TestCluster } from '../kit/cluster.ts'
import { COMPOSE } from '../kit/docker-compose.ts'
import { Laptop, startDockerd } from '../kit/docker-hosts.ts'

test('a container whose image Docker has dropped holds up only its own project, until it is created again', async () => {
  await using cluster = await TestCluster.start({ name: 'lmigs', prefix: '198.18.244', hosts: ['m1'] })
  const laptop = new Laptop(cluster)
  const host = await cluster.network.addHost('old', 21)
  const old = await startDockerd(cluster, host, { features: { 'containerd-snapshotter': true } }, DOCKERD_26)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('box:1', [old])])
  async function compose(project: string, version: number, ...args: readonly string[]): Promise<void> {
    const directory = join(host.stateDir, project)
    mkdirSync(directory, { recursive: true })
    writeFileSync(join(directory, 'Dockerfile'), `FROM box:1\nENV VERSION=${version}\nCMD ["sleep", "infinity"]\n`)
    writeFileSync(join(directory, 'compose.yaml'), 'services: { web: { build: ., stop_signal: SIGKILL } }')
    const env = { DOCKER_HOST: `unix://${old.socket}` }
    const { status, stderr } = await runCommand(COMPOSE, ['-f', join(directory, 'compose.yaml'), ...args], { env })
    assert.equal(status, 0, stderr)
  }
  for (const project of ['shop', 'blog']) await compose(project, 1, 'up', '-d')
  await compose('shop', 2, 'build')
  const imageId = await old.docker('inspect', '--format', '{{.Image}}', 'shop-web-1')
  await assert.rejects(old.docker('image', 'inspect', imageId), /No such image/)

  const move = `essaim migrate --from unix://${old.socket}`
  await laptop.succeed(`${move} --dry-run blog`)
  const { status, stdout, stderr } = await laptop.run(`${move} shop`)
  assert.equal(status, 1)
  assert.match(stdout + stderr, /shop_web: Docker no longer has the image .* up -d --force-recreate web/)

  await compose('shop', 2, 'up', '-d', '--force-recreate', 'web')
  await laptop.succeed(`${move} shop`)
  const m1 = cluster.host('m1')
  const id = await m1.docker('ps', '-q', '--filter', 'name=shop_web')
  assert.equal(await m1.docker('exec', id, 'sh', '-c', 'echo $VERSION'), '2')
})

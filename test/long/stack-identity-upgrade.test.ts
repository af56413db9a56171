/** A replica with data keeps its hostname through an upgrade, and through a migration from Compose. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { eventually, PRODUCT, TestCluster } from '../kit/cluster.ts'
import { withConsent } from '../kit/consent.ts'
import { COMPOSE } from '../kit/docker-compose.ts'
import { startDockerd } from '../kit/docker-hosts.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { Shell } from '../kit/shell.ts'

const IMAGE = 'box:1'

/** Writes a project with one service for each of these nodes, which has the node's name. */
function writeProject(sh: Shell, version: number, nodes: readonly string[]): void {
  const toService = (node: string) => ({
    image: IMAGE,
    environment: { VERSION: version },
    restart: 'always',
    stop_grace_period: '0s',
    volumes: [`${node}:/data`],
    deploy: { update_config: { monitor: '1s' }, placement: { constraints: [`node.hostname==${node}`] } },
  })
  const services = Object.fromEntries(nodes.map((node) => [node, toService(node)]))
  const volumes = Object.fromEntries(nodes.map((node) => [node, {}]))
  sh.write('compose.yaml', JSON.stringify({ services, volumes }))
}

test('an upgrade keeps the hostnames and addresses of running tasks, and of those on a node that is down', async () => {
  const nodes = ['m1', 'w1']
  await using cluster = await TestCluster.start({ name: 'loident', hosts: nodes, product: buildPrevious() })
  const m1 = cluster.host('m1')
  const w1 = cluster.host('w1')
  using sh = new Shell(m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
  const read = (command: string): Promise<string> =>
    eventually(command, () => sh.run(`for node in m1 w1; do docker exec shop_$node busybox ${command}; done`))
  const readIdentities = async () => ({ hostnames: await read('hostname'), addresses: await read('hostname -i') })
  writeProject(sh, 1, nodes)
  await sh.run(`${buildPrevious()}/bin/essaim stack deploy shop`)
  const before = await readIdentities()
  const container = await m1.docker('ps', '--quiet')

  await Promise.all([w1.host.kill(), m1.killDaemon('SIGTERM')])
  m1.product = PRODUCT
  await m1.startDaemon()
  await eventually('the name to have the address of the lost replica', async () => {
    const answer = await m1.docker('exec', container, 'busybox', 'nslookup', '-type=a', 'w1.')
    return /(?<=^Address: )[\d.]+$/m.exec(answer)?.[0] === before.addresses.split('\n')[1]
  })
  // The worker returns with the previous build.
  await cluster.startAgain(w1)
  assert.deepEqual(await readIdentities(), before)
  assert.equal(await m1.docker('ps', '--quiet'), container)

  writeProject(sh, 2, nodes)
  await sh.run('essaim stack deploy shop')
  assert.deepEqual(await readIdentities(), before)
  const hostname = await m1.docker('exec', 'shop_m1', 'busybox', 'hostname')
  assert.match(await m1.docker('inspect', '--format', '{{.Config.Env}}', hostname), /VERSION=2/)
  await sh.run('essaim stack rm --detach=false shop; essaim stack deploy shop')
  assert.equal(await read('hostname'), before.hostnames)
})

test("a migrated project keeps its containers' hostnames, also in later releases and through stack rm", async () => {
  await using cluster = await TestCluster.start({ name: 'loident', hosts: ['m1'] })
  using sh = new Shell(cluster.host('m1'))
  const old = await startDockerd(cluster, await cluster.network.addHost('old', 21))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE, [old])])
  writeProject(sh, 1, ['m1'])
  await sh.run(`DOCKER_HOST=unix://${old.socket} ${COMPOSE} --project-name shop up --detach`)
  const hostname = await old.docker('exec', 'shop-m1-1', 'busybox', 'hostname')

  writeProject(sh, 2, ['m1'])
  for (const script of [
    `essaim migrate --from unix://${old.socket} --yes shop`,
    withConsent('essaim stack deploy shop'),
    'essaim stack rm --detach=false shop; essaim stack deploy shop',
  ]) {
    await sh.run(script)
    assert.equal(await sh.run('docker exec shop_m1 busybox hostname'), hostname, script)
  }
})

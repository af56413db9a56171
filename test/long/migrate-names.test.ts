/** Other projects keep resolving the `container_name` of a project that has moved from a real dockerd. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withConsent } from '../kit/consent.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { COMPOSE } from '../kit/docker-compose.ts'
import { startDockerd } from '../kit/docker-hosts.ts'
import { TestUsers } from '../kit/users.ts'

function toCompose(version: number, aliases: readonly string[] = []): string {
  const common = {
    image: 'box:1',
    environment: { VERSION: version },
    restart: 'always',
    healthcheck: { disable: true },
    stop_grace_period: '1s',
    networks: { shared: { aliases } },
    deploy: { update_config: { monitor: '1ms' } },
  }
  const services = { api: { ...common, container_name: 'billing' }, mail: { ...common, container_name: 'mail_relay' } }
  return JSON.stringify({ services, networks: { shared: { external: true } } })
}

test("a migrated container_name outlasts an admin's release and a deployer's, who cannot add another name", async () => {
  await using cluster = await TestCluster.start({ name: 'lomina', prefix: '198.18.213', hosts: ['m1'] })
  const m1 = cluster.host('m1')
  using users = new TestUsers(cluster, m1)
  const old = await startDockerd(cluster, await cluster.network.addHost('old', 21))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('box:1', [old])])
  users.write('compose.yaml', toCompose(1))
  await old.docker('network', 'create', 'shared')
  await users.run('local', `DOCKER_HOST=unix://${old.socket} ${COMPOSE} --project-name shop up --detach`)
  await users.run(
    'local',
    `essaim migrate --from unix://${old.socket} --yes shop
    essaim service create --name client --network shared --no-healthcheck box:1
    essaim api enable`,
  )
  const resolve = (name: string) =>
    eventually(name, () => m1.docker('exec', 'client.1', 'busybox', 'nslookup', '-type=a', `${name}.`))

  users.write('compose.yaml', toCompose(2))
  await users.run('local', withConsent('essaim stack deploy shop'))
  await Promise.all(['billing', 'mail_relay'].map(resolve))

  // From here on, no service of the stack may have a name that could belong to another stack.
  await users.run('local', 'essaim stack grant shop --image box --network shared')
  await users.add('ci', '--role deployer --stack shop')
  users.write('compose.yaml', toCompose(3))
  const output = await users.run('ci', 'essaim stack deploy shop 2>&1')
  assert.deepEqual(output.match(/will not resolve \w+/g), ['will not resolve mail_relay'])
  await resolve('billing')

  users.write('compose.yaml', toCompose(3, ['db']))
  await assert.rejects(users.run('ci', 'essaim stack deploy shop'), /may not use the name db/)
})

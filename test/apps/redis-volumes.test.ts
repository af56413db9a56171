/** What the cluster knows about the changes that a real Redis has only in memory. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'
import { runningTask } from '../kit/volumes.ts'
import { loadImages } from './images.ts'

const COMPOSE = `
services:
  stock: { image: redis, volumes: ['stock:/data'], deploy: &quick { update_config: { monitor: 1ms } } }
  logged:
    image: redis
    command: redis-server /etc/own.conf
    volumes: ['logged:/data', './redis.conf:/etc/own.conf:ro']
    deploy: *quick
volumes:
  stock: { driver: replicated, driver_opts: { every: 1s } }
  logged: { driver: replicated, driver_opts: { every: 1s } }
`

test("a replica may lack an hour of Redis's changes, unless a configuration file turns appendonly on", async () => {
  await using cluster = await TestCluster.start({ name: 'aredis', hosts: ['m1', 'w1'] })
  const m1 = cluster.host('m1')
  using sh = new Shell(m1)
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'redis')])
  sh.write('compose.yaml', COMPOSE)
  sh.write('redis.conf', 'appendonly yes\n')
  await sh.run('essaim stack deploy shop')
  for (const name of ['shop_stock', 'shop_logged']) {
    const { host, container } = await runningTask(cluster, m1, name)
    await eventually('a key', () => host.docker('exec', container, 'redis-cli', 'set', 'key', 'value'))
  }
  const readLoss = async (name: string): Promise<string> => {
    const rows = (await sh.run('essaim volume ls')).split('\n').map((line) => line.split(/ {2,}/))
    return rows.find(([first]) => first === name)?.[rows[0]?.indexOf('DEAD NODE LOSES') ?? -1] ?? assert.fail(name)
  }
  await eventually('the report of the file', async () => /^\d+ s/.test(await readLoss('shop_logged')))
  await eventually('a replica', async () => (await readLoss('shop_stock')) !== 'everything')
  assert.match(await readLoss('shop_stock'), /^6\d min/)
})

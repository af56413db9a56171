/** A service starts workers until its node is full, beside a database whose processes are much larger. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { loadImages } from '../apps/images.ts'
import { shell } from '../kit/backup-cluster.ts'
import { TestCluster, eventually } from '../kit/cluster.ts'
import { memoryForContainers } from '../kit/greedy.ts'
import {
  assertUnharmed,
  createScript,
  findContainer,
  holding,
  leaking,
  MEMORY_IMAGE,
  SETTLE_MS,
  trigger,
  untilFailed,
} from '../kit/memory-users.ts'

/** Each request keeps a worker of 16 MiB busy. */
const requests = (pauseSeconds: number): string => `echo '<?php $a = str_repeat("x", 16 << 20); sleep(600);' >slow.php
  export SCRIPT_FILENAME=$PWD/slow.php REQUEST_METHOD=GET
  for each in $(seq 100); do cgi-fcgi -bind -connect 127.0.0.1:9000 & sleep ${pauseSeconds}; done; wait`

test('PostgreSQL survives fast and slow leaks of php-fpm on a single node', async () => {
  await using cluster = await TestCluster.start({ name: 'phpleak', hosts: ['m1'], flags: memoryForContainers(500) })
  const m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await loadImages([m1], 'postgres', 'php')
  const create = (name: string, ...rest: readonly string[]) =>
    m1.docker('service', 'create', '--detach', '--name', name, ...rest)
  await create(
    'db',
    '--env=POSTGRES_PASSWORD=secret',
    '--mount=source=db,target=/var/lib/postgresql/data',
    'postgres:15',
  )
  await create('fast', 'php:8-fpm')
  await create('slow', '--mount=source=uploads,target=/uploads', 'php:8-fpm')
  const db = await findContainer(m1, 'db')
  const sql = (statement: string) =>
    m1.docker('exec', '--env=PGPASSWORD=secret', db, 'psql', '-Ath127.0.0.1', '-Upostgres', '-c', statement)
  await eventually('PostgreSQL', () => sql('SELECT 1'))
  await delay(SETTLE_MS)
  // This fills its buffers, so PostgreSQL has grown too.
  await sql(
    "CREATE TABLE orders (note text); INSERT INTO orders SELECT repeat('x', 1000) FROM generate_series(1, 130000); CHECKPOINT",
  )

  for (const [service, pauseSeconds] of Object.entries({ fast: 0, slow: 2 })) {
    await m1.docker('exec', '--detach', await findContainer(m1, service), 'sh', '-c', requests(pauseSeconds))
    await delay(15 * pauseSeconds * 1_000)
    assert.match(await untilFailed(m1, service), /^evicted at \d+ MiB, because it grew/)
    await assertUnharmed(m1, db)
    assert.equal(await sql('SELECT count(*) FROM orders'), '130000')
  }
})

test('a steady task with data survives bursts with a volume or a reservation, and a leak while evictions are off', async () => {
  await using cluster = await TestCluster.start({ name: 'bursts', hosts: ['m1'], flags: memoryForContainers(400) })
  const m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(MEMORY_IMAGE)
  await createScript(m1, 'db', holding(150), '--mount=source=db,target=/data')
  const bursts = { uploads: '--mount=source=uploads,target=/data', reserved: '--reserve-memory=64m' }
  for (const [name, flag] of Object.entries(bursts))
    await createScript(m1, name, `${holding(20)} & ${leaking(0.01)}`, flag)
  const db = await findContainer(m1, 'db')
  await delay(SETTLE_MS)
  for (const name of Object.keys(bursts)) {
    await trigger(m1, await findContainer(m1, name))
    assert.match(await untilFailed(m1, name), /^evicted/)
    await assertUnharmed(m1, db)
  }

  await shell(m1, 'essaim swarm update --pressure-relief=false')
  await createScript(m1, 'old', leaking(0.3))
  await trigger(m1, await findContainer(m1, 'old'))
  await delay(2 * SETTLE_MS)
  await shell(m1, 'essaim swarm update --pressure-relief=true')
  assert.match(await untilFailed(m1, 'old'), /^evicted/)
  await assertUnharmed(m1, db)
})

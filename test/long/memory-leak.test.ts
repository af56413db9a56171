/** A service starts workers until its node is full, beside a database whose processes are much larger. */
// Runs alone: a node must get the CPU in time to react to the use of memory.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { loadImages } from '../apps/images.ts'
import { TestCluster, eventually } from '../kit/cluster.ts'
import { memoryForContainers } from '../kit/greedy.ts'
import { assertUnharmed, findContainer, SETTLE_MS, untilFailed } from '../kit/memory-users.ts'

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
    assert.match(await untilFailed(m1, service), /^killed, .* after the service had grown/)
    await assertUnharmed(m1, db)
    assert.equal(await sql('SELECT count(*) FROM orders'), '130000')
  }
})

import { test } from 'node:test'
import type { TestCluster } from '../kit/cluster.ts'
import { inTask, parseNumbers, surviveOrdeal } from './ordeal.ts'

const sql = (cluster: TestCluster, server: string, statement: string): Promise<string> =>
  inTask(
    cluster,
    'replica',
    `PGPASSWORD=$(cat /run/secrets/postgres_password) psql -At -h ${server} -U postgres -c '${statement}'`,
  )

test('PostgreSQL and its replica keep every order during an update, a drain and the loss of all nodes', () =>
  surviveOrdeal({
    file: 'postgres.yaml',
    images: ['postgres'],
    secrets: ['postgres_password'],
    services: { primary: 1, replica: 1 },
    prepare: (cluster) => sql(cluster, 'primary', 'CREATE TABLE IF NOT EXISTS orders (number int)'),
    write: (cluster, number) => sql(cluster, 'primary', `INSERT INTO orders VALUES (${number})`),
    async read(cluster) {
      const onPrimary = new Set(parseNumbers(await sql(cluster, 'primary', 'TABLE orders')))
      return parseNumbers(await sql(cluster, 'replica', 'TABLE orders')).filter((number) => onPrimary.has(number))
    },
  }))

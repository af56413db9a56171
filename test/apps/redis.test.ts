import { test } from 'node:test'
import { inTask, parseNumbers, surviveOrdeal } from './ordeal.ts'

const MASTER = 'redis-cli -e -h "$(redis-cli -h sentinel -p 26379 sentinel get-master-addr-by-name main | sed -n 1p)"'

test('Redis with Sentinel keeps every replicated value during an update, a drain and the loss of all nodes', () =>
  surviveOrdeal({
    file: 'redis.yaml',
    images: ['redis'],
    services: { redis: 3, sentinel: 3 },
    // Without WAIT, Redis acknowledges writes that a failover may lose.
    write: (cluster, number) =>
      inTask(
        cluster,
        'sentinel',
        `printf 'SADD all ${number}\\nWAIT 1 2000\\n' | ${MASTER} | xargs | grep -x '1 [12]'`,
      ),
    read: (cluster) => inTask(cluster, 'sentinel', `${MASTER} smembers all`).then(parseNumbers),
  }))

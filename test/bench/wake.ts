/**
 * How long the first request to a service without tasks takes, from the connection to the end of the response.
 *
 * One manager and one worker with 200 idle services; the image is on both. The requests arrive at the worker. The time
 * includes the start of the application, busybox's httpd with a CGI script. Docker has no such feature, so there is no
 * peer; the second request shows the time without a start.
 *
 *     npm run bench -- wake [--json]
 */
import { setTimeout as delay } from 'node:timers/promises'
import { TestCluster } from '../kit/cluster.ts'
import { createIdleServices, untilIdle, visit } from '../kit/idle-services.ts'
import { median, print, row } from './kit/rows.ts'

const ROUNDS = 20
/** Not a divisor of a second, so that the requests meet every phase of the periodic reports. */
const PAUSE_MS = 370

await using cluster = await TestCluster.start({ name: 'bwake', prefix: '198.18.143', hosts: ['m1', 'w1'] })
const worker = cluster.host('w1')
await cluster.formSwarm(['m1'])
await createIdleServices(cluster, 200)
await untilIdle(cluster.hosts)

const first: number[] = []
const second: number[] = []
for (let at = 0; at < ROUNDS; at += 1) {
  first.push(await visit(cluster, worker, at))
  second.push(await visit(cluster, worker, at))
  await delay(PAUSE_MS)
}
await untilIdle(cluster.hosts)
const together = await Promise.all(Array.from({ length: 50 }, (_, at) => visit(cluster, worker, at)))

print([
  row('first response, median', median(first), 'ms'),
  row('first response, slowest', Math.max(...first), 'ms'),
  row('second response, median', median(second), 'ms'),
  row('50 services concurrently, median', median(together), 'ms'),
  row('50 services concurrently, slowest', Math.max(...together), 'ms'),
])

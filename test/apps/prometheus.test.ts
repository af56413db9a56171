import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inTask, surviveOrdeal } from './ordeal.ts'

/** The times at which Prometheus had fresh samples of at least two nodes, by the number of the request. */
const seenAtS = new Map<number, number>()
const FRESH = 'count(count by (nodename) (last_over_time(node_uname_info[6s]))) >= 2'

test('Prometheus finds the exporters, and keeps its samples during an update, a drain and the loss of all nodes', () =>
  surviveOrdeal({
    file: 'prometheus.yaml',
    images: ['prometheus', 'node-exporter'],
    services: { prometheus: 1, 'node-exporter': 3 },
    usingHost: ['node-exporter'],
    async write(cluster, number) {
      const nowS = Math.floor(Date.now() / 1_000)
      assert.match(
        await inTask(cluster, 'prometheus', `promtool query instant --time ${nowS} http://prometheus:9090 '${FRESH}'`),
        /=> [23]/,
      )
      seenAtS.set(number, nowS)
    },
    async read(cluster) {
      const range = `--start ${Math.min(...seenAtS.values())} --step 1s`
      const response = await inTask(
        cluster,
        'prometheus',
        `promtool query range ${range} http://prometheus:9090 '${FRESH}'`,
      )
      return [...seenAtS].filter(([, atS]) => response.includes(`@[${atS}]`)).map(([number]) => number)
    },
  }))

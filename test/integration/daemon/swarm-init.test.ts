/** What a client finds right after `docker swarm init`. */
import assert from 'node:assert/strict'
import { hostname } from 'node:os'
import { after, before, test } from 'node:test'
import { until } from '../manager/swarm-nodes.ts'
import { Machine, type Daemon } from '../../kit/daemon-under-test.ts'

const LIMIT = { timeout: 180_000 }

let machine: Machine
let daemon: Daemon

before(async () => {
  machine = new Machine('init')
  daemon = machine.daemon()
  await daemon.start()
}, LIMIT)
after(() => machine.remove(), LIMIT)

test('the node has its hostname, and the first events are reported', LIMIT, async () => {
  const address = { ListenAddr: '127.0.0.1', AdvertiseAddr: '127.0.0.1' }
  const reply = await daemon.call('POST', '/swarm/init', address)
  assert.equal(reply.status, 200, reply.text)
  const network = await daemon.call('POST', '/networks/create', { Name: 'first', Driver: 'overlay' })
  assert.equal(network.status, 201, network.text)
  const [node] = (await daemon.call('GET', '/nodes')).json<{ readonly Description: { readonly Hostname: string } }[]>()
  assert.equal(node?.Description.Hostname, hostname())
  await until(
    'the event is told',
    async () => (await daemon.call('GET', `/events?since=0&until=${String(Math.ceil(Date.now() / 1_000))}`)).text,
    (events) =>
      events
        .split('\n')
        .some((line) => line.includes('"scope":"swarm"') && line.includes('"create"') && line.includes('"first"')),
  )
})

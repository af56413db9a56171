/**
 * The relay of published ports for IPv6 clients. It does not care for the family, so IPv4's many loopback addresses do.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { test } from 'node:test'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { CONNECTION_LIMIT, Ipv6Relay } from '../../../src/overlay/ipv6-relay.ts'
import { openBoundSocket } from '../../../src/overlay/linux/sockets.ts'

test('a client that never closes its connections does not lock out others', async (t) => {
  const container = createServer((socket) => socket.on('error', () => undefined).end('hello')).listen(0, '127.0.0.1')
  await once(container, 'listening')
  const target = { host: '127.0.0.1', port: (container.address() as AddressInfo).port }
  const relay = new Ipv6Relay(systemClock(), silentLogger, () => target)
  const { fd, port } = openBoundSocket('tcp', '127.0.0.1', 0)
  relay.serve(fd, { protocol: 'tcp', hostAddress: '127.0.0.1', hostPort: port })
  const clients: Socket[] = []
  t.after(() => {
    for (const client of clients) client.destroy()
    relay.close()
    container.close()
  })
  const greeting = (localAddress: string): Promise<string> => {
    const client = connect({ host: '127.0.0.1', port, localAddress, allowHalfOpen: true })
    clients.push(client)
    return new Promise((resolve) => client.on('data', resolve).on('end', resolve).on('error', resolve)).then(String)
  }
  for (let count = 0; count < CONNECTION_LIMIT; count += 1) await greeting('127.0.0.2')
  assert.equal(await greeting('127.0.0.3'), 'hello')
})

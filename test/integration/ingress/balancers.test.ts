/** The PROXY protocol and the health address, with the real HAProxy. */
// Needs: haproxy openssl
import assert from 'node:assert/strict'
import { Agent } from 'node:http'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { HEALTH_PATH } from '../../../src/ingress/haproxy/balancers.ts'
import { eventually, runCommand } from '../../kit/cluster.ts'
import { certificateFor, routed, sendRaw, TestProxy, visit } from '../../kit/http-proxy.ts'
import { startApplication, statusOf } from './application.ts'

const LISTENERS = { httpPort: 80, httpsPort: 443, trustedProxies: [], redirectsToHttps: true }
const BALANCER = '127.0.0.8'
const HEADER = 'PROXY TCP4 192.0.2.7 192.0.2.1 40000 80\r\n'
const REQUEST = 'GET / HTTP/1.0\r\nHost: app.test\r\nX-Forwarded-For: 192.0.2.66\r\n\r\n'

await startApplication()

function send(localAddress: string, bytes: string): Promise<string> {
  const socket = connect({ host: '127.0.0.1', port: 80, localAddress })
  socket.write(bytes)
  return text(socket).catch(() => '')
}

test('only a named balancer can send the PROXY protocol, and only once', async () => {
  await using node = new TestProxy()
  await node.serve([routed('app')], { listeners: { ...LISTENERS, proxyProtocolFrom: { ranges: [BALANCER] } } })
  assert.match(await send(BALANCER, HEADER + REQUEST), /"x-forwarded-for":"192.0.2.7"/)
  assert.match(await send(BALANCER, HEADER + HEADER + REQUEST), /^HTTP\S+ 400/)
  assert.equal(await send(BALANCER, REQUEST), '')
  assert.match(await send('127.0.0.9', HEADER + REQUEST), /^HTTP\S+ 400/)
  assert.match(await send('127.0.0.9', REQUEST), /"x-forwarded-for":"127.0.0.9"/)
  const overTls = ['-sk', '--haproxy-protocol', '--interface', BALANCER, `https://127.0.0.1${HEALTH_PATH}`]
  assert.equal((await runCommand('curl', overTls)).stdout, 'ok\n')
})

test('the health address responds for every host, without a redirect', async () => {
  await using node = new TestProxy()
  const listeners = { ...LISTENERS, dashboardDomain: 'admin.test' }
  await node.serve([routed('app')], { listeners, certificates: [certificateFor('app.test')] })
  for (const origin of ['http://app.test', 'https://app.test', 'http://admin.test', 'http://127.0.0.1'])
    assert.equal((await visit(origin + HEALTH_PATH)).body, 'ok\n', origin)
  assert.equal((await sendRaw(`GET ${HEALTH_PATH}`, 'User-Agent: no host')).status, 200)
})

test('a shutdown is announced only to a balancer that checks, and kept connections end after a response', async () => {
  await using node = new TestProxy()
  const { departure } = node.proxy
  await node.serve([routed('app')])
  await departure.announce()
  assert.equal(await statusOf(`http://app.test${HEALTH_PATH}`), 200)

  // essaimd learns of the check from HAProxy's log.
  const { announced } = await eventually('the announcement', async () => {
    const attempt = { announced: departure.announce() }
    return departure.hasBegun && attempt
  })
  await eventually('the failure', async () => (await statusOf(`http://app.test${HEALTH_PATH}`)) === 503)
  const agent = new Agent({ keepAlive: true })
  await eventually('the end of the connection', async () => {
    await delay(200)
    const { status, headers } = await visit('http://app.test/', { agent })
    return (status !== 200 || headers.connection === 'close') && status
  }).then((status) => assert.equal(status, 200))
  await announced
  assert.deepEqual(node.warnings, [])
})

test('only an IPv4-mapped address matches an IPv4 range, in every kind of rule', async () => {
  await using node = new TestProxy()
  const listeners = { ...LISTENERS, proxyProtocolFrom: { ranges: [BALANCER] } }
  const clients = ['10.9.9.9', '::ffff:10.9.9.9', '2002:a09:909::1', '::10.9.9.9', '64:ff9b::10.9.9.9', '11.9.9.9']
  const sendFrom = (peer: string, forwardedFor: string): Promise<string> => {
    const addresses = peer.includes(':') ? `TCP6 ${peer} ::1` : `TCP4 ${peer} 192.0.2.1`
    return send(BALANCER, `PROXY ${addresses} 40000 80\r\n${REQUEST.replace('192.0.2.66', forwardedFor)}`)
  }
  const check = async (options: Record<string, string>, trusted: string, ask: (client: string) => Promise<string>) => {
    await node.serve([routed('app', options)], { listeners: { ...listeners, trustedProxies: [trusted] } })
    const responses = await Promise.all(clients.map(ask))
    const admitted = clients.filter((_, index) => /^HTTP\S+ 200/.test(responses[index]!))
    assert.deepEqual(admitted, clients.slice(0, 2), JSON.stringify(options))
  }
  const allow = (range: string) => ({ 'routers.app.middlewares': 'm', 'middlewares.m.ipallowlist.sourcerange': range })
  const strategy = 'middlewares.m.ipallowlist.ipstrategy'
  const proxy = '192.0.2.7'
  const visitor = '192.0.2.66'
  for (const range of ['10.9.9.9', '10.1.2.3/8']) {
    await check(allow(range), proxy, (client) => sendFrom(client, visitor))
    await check({ 'routers.app.rule': `Host(\`app.test\`) && ClientIP(\`${range}\`)` }, proxy, (client) =>
      sendFrom(client, visitor),
    )
    await check(allow(visitor), range, (client) => sendFrom(client, visitor))
    await check({ ...allow(range), [`${strategy}.depth`]: '1' }, proxy, (client) => sendFrom(proxy, client))
    await check({ ...allow(visitor), [`${strategy}.excludedips`]: range }, proxy, (client) =>
      sendFrom(proxy, `${visitor}, ${client}`),
    )
  }
})

/** What the real HAProxy tells a release about requests that wait. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { connect } from 'node:net'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { RequestWaits } from '../../../proto/gen/usage.ts'
import { eventually } from '../../kit/cluster.ts'
import { routed, TASK_PORT, TestProxy, visit } from '../../kit/http-proxy.ts'

const application = createServer(({ url }, response) => {
  if (url === '/events') response.writeHead(200).write('data: first\n\n')
  else if (url === '/slow') setTimeout(() => response.end(), 2_100)
  else if (url !== '/hang') response.end()
})
application.on('upgrade', (_request, socket) => {
  socket
    .on('error', () => undefined)
    .on('end', () => socket.end())
    .resume()
  socket.write('HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n')
})
await once(application.listen(TASK_PORT, '0.0.0.0').unref(), 'listening')

function open(start: string, headers = '') {
  const socket = connect(80, '127.0.0.1').on('error', () => undefined)
  socket.write(`${start} HTTP/1.1\r\nHost: app.test\r\n${headers}\r\n`)
  return socket.unref()
}

test('requests wait until their response begins, their client leaves, or their task stops', async () => {
  await using node = new TestProxy()
  await node.serve([routed('app')])
  const expect = (wanted: Partial<RequestWaits>) =>
    eventually(JSON.stringify(wanted), async () => {
      const [answers] = await node.proxy.answers()
      assert.partialDeepStrictEqual(answers, { waits: wanted })
      return true
    })

  await once(open('GET /events'), 'data')
  await once(open('GET /', 'Connection: upgrade\r\nUpgrade: echo\r\n'), 'data')
  const leaving = ['GET', 'POST'].map((method) => open(`${method} /hang`))
  const resetting = open('GET /hang')
  for (const method of ['GET', 'POST']) open(`${method} /hang`)
  await visit('http://app.test/slow')
  await expect({ waiting: 5, slow: 1, abandoned: 0 })

  await sleep(600)
  for (const socket of leaving) socket.destroy()
  resetting.resetAndDestroy()
  // The application closes the connection of the POST in turn, which counts as its error.
  await expect({ waiting: 2, abandoned: 2, abandonedSinceAnswer: 2, justAnswered: 0 })
  await visit('http://app.test/')
  await expect({ waiting: 2, abandonedSinceAnswer: 0, justAnswered: 1 })

  await node.serve([routed('app', {}, { addresses: ['127.0.0.3'] })])
  application.closeAllConnections()
  await expect({ waiting: 0, held: 2 })
})

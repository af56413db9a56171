import { connect } from 'node:http2'
import { Duplex } from 'node:stream'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { toHttp2Transport } from '../../../../src/data/backup/http2-transport.ts'

test('a session that writes after the peer has half-closed the connection closes without crashing the process', async () => {
  // The peer never confirms a shutdown.
  const connection = new Duplex({ read() {}, write: (_chunk, _encoding, done) => done(), final() {} })
  const session = connect('http://peer', { createConnection: () => toHttp2Transport(connection) })
  const closed = new Promise((resolve) => session.once('close', resolve))
  connection.push(null)
  for (let turn = 0; turn < 10; turn += 1) await nextTurn()
  if (!session.destroyed) session.request({ ':path': '/' })
  await closed
})

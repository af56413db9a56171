import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { createServer } from 'node:tls'
import { TwinSearch } from '../../../../src/shared/peer/twin-search.ts'
import { newTestCa } from '../../manager/raft/test-ca.ts'

const ca = await newTestCa('cluster')
const foreignCa = await newTestCa('cluster')
const own = await ca.issue('this', 'swarm-worker')

const cases = [
  { who: 'another process with the certificate of this node', credentials: own, isTwin: true },
  { who: 'such a process on a busy machine', credentials: own, isTwin: true, delayMs: 4_500 },
  { who: 'this process, behind a router', credentials: own, isSelf: true },
  { who: 'a node that got the old address', credentials: await ca.issue('other', 'swarm-worker') },
  { who: 'a stranger who claims the id', credentials: await foreignCa.issue('this', 'swarm-worker') },
]

for (const { who, credentials, isSelf = false, isTwin = false, delayMs = 0 } of cases) {
  test(`${who} is ${isTwin ? 'a' : 'no'} twin`, async (context) => {
    const server = createServer({
      cert: credentials.certificate,
      key: credentials.privateKey,
      SNICallback: (name, done) => {
        if (isSelf) search.heard(name)
        setTimeout(done, delayMs, null)
      },
    })
    context.after(() => server.close())
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const search = new TwinSearch((server.address() as AddressInfo).port)
    assert.equal(await search.finds({ host: '127.0.0.1', nodeId: 'this', rootCaPem: own.ca }), isTwin)
  })
}

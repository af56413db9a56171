/** The server of image blobs against a node that asks for blobs and does not read them. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { connect, type AddressInfo } from 'node:net'
import { PassThrough } from 'node:stream'
import { test } from 'node:test'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import type { ContentBlob } from '../../../../src/runtime/image/contract.ts'
import { MOST_TRANSFERS_PER_NODE, PEER_PATH, serveBlobs, STALL_MS } from '../../../../src/runtime/registry/peer.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const DIGEST = `sha256:${'a'.repeat(64)}`

/** Nothing follows its first byte, so its transfer stands still. */
const BLOB: ContentBlob = {
  size: 2,
  open() {
    const bytes = new PassThrough()
    bytes.write('x')
    return bytes
  },
}

test('a node with stalled transfers does not take the places of others, and loses its own', async (t) => {
  const clock = new ManualClock()
  const server = createServer(
    serveBlobs({
      clock,
      logger: silentLogger,
      images: {
        blobsUnder: () => [DIGEST],
        arrivingBlob: () => undefined,
        contentBlob: () => BLOB,
        verifyBlob: () => Promise.resolve(true),
      },
      authorise: (nodeId) => Promise.resolve({ nodeId, targetDigest: DIGEST }),
    }),
  ).listen(0, '127.0.0.1')
  t.after(() => server.close().closeAllConnections())
  await once(server, 'listening')
  /** Sends the requests on one connection, and returns the status of the first response. */
  const statusFor = async (nodeId: string, requests = 1): Promise<string | undefined> => {
    const socket = connect((server.address() as AddressInfo).port, '127.0.0.1').on('error', () => undefined)
    socket.write(
      `GET ${PEER_PATH}${DIGEST} HTTP/1.1\r\nhost: x\r\nauthorization: Essaim-Ticket ${nodeId}\r\n\r\n`.repeat(
        requests,
      ),
    )
    return String(await once(socket, 'data')).split(' ')[1]
  }
  assert.equal(await statusFor('hostile', 4 * MOST_TRANSFERS_PER_NODE), '200')
  assert.equal(await statusFor('hostile'), '503')
  assert.equal(await statusFor('honest'), '200')
  await clock.advance(2 * STALL_MS)
  assert.equal(await statusFor('hostile'), '200')
  assert.equal(clock.pending, 1, 'only this transfer runs')
})

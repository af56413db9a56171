import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, test } from 'node:test'
import { createEngineClient } from '../../../src/cli/client.ts'
import { writeOutput } from '../../../src/cli/output-file.ts'

const directory = mkdtempSync('/tmp/essaim-output-')
after(() => rmSync(directory, { recursive: true, force: true }))

async function* cutOff(): AsyncGenerator<Buffer> {
  yield Buffer.from('half')
  throw new Error('the engine is gone')
}

test('a file is replaced atomically', async () => {
  const path = join(directory, 'file')
  await writeOutput(Readable.from([Buffer.from('whole')]), path)
  assert.equal(readFileSync(path, 'utf8'), 'whole')
  await assert.rejects(writeOutput(Readable.from(cutOff()), path), /the engine is gone/)
  await assert.rejects(writeOutput(Readable.from(cutOff()), join(directory, 'new')), /the engine is gone/)
  assert.equal(readFileSync(path, 'utf8'), 'whole')
  assert.deepEqual(readdirSync(directory), ['file'])
})

test('a device is written to as it is', async () => {
  await writeOutput(Readable.from([Buffer.from('gone')]), '/dev/null')
  assert.ok(statSync('/dev/null').isCharacterDevice())
})

test('errors name the path that the user gave', async () => {
  const write = (path: string): Promise<void> => writeOutput(Readable.from([Buffer.from('lost')]), path)
  await assert.rejects(write(join(directory, 'no/such')), {
    message: `open ${directory}/no/such: no such file or directory`,
  })
  await assert.rejects(write(join(directory, 'file/below')), { message: /^\w+ \S+\/file\/below: not a directory$/ })
  await assert.rejects(write('/dev/full'), { message: 'write /dev/full: no space left on device' })
})

test(
  'an early refusal by the engine is reported without sending the rest of the body',
  { timeout: 60_000 },
  async (t) => {
    const socket = join(directory, 'engine.sock')
    // The server responds and stops reading.
    const refuse = (request: IncomingMessage, response: ServerResponse): void => {
      if (request.method === 'HEAD') response.setHeader('Api-Version', '1.50').end()
      else request.once('data', () => response.writeHead(400).end('{"message":"no archive"}'))
    }
    const server = createServer(refuse).listen(socket)
    t.after(() => {
      server.closeAllConnections()
      server.close()
    })
    async function* endless(): AsyncGenerator<Buffer> {
      for (;;) yield Buffer.alloc(1 << 16)
    }
    const body = Readable.from(endless())
    const client = createEngineClient({ url: `unix://${socket}`, kind: 'unix', path: socket })
    await assert.rejects(client.raw('POST', '/images/load', { stream: body }), /no archive/)
    // Otherwise the process would not exit.
    if (!body.destroyed) await once(body, 'close')
  },
)

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { PassThrough } from 'node:stream'
import { test } from 'node:test'
import { frame } from '../../../src/api/routes/stdio-stream.ts'
import { createEngineClient } from '../../../src/cli/client.ts'
import type { Cli } from '../../../src/cli/command.ts'
import { execCommand } from '../../../src/cli/container/exec.ts'
import { resolveEndpoint } from '../../../src/cli/endpoint.ts'

/** Runs a command that succeeds. `afterOutput` gets the engine's side of the connection. */
async function runExec(afterOutput: (socket: Socket) => void, signal = new AbortController().signal): Promise<unknown> {
  const stdout = new PassThrough()
  await using server = createServer((_request, response) => response.end('{"Id": "1", "ExitCode": 0}'))
  server.on('upgrade', (_request, socket: Socket) => {
    socket.resume().on('end', () => socket.end())
    socket.write('HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n')
    socket.write(frame('stdout', Buffer.from('the start of a dump')))
    stdout.once('data', () => afterOutput(socket))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const configDir = '/nonexistent'
  const host = `tcp://127.0.0.1:${(server.address() as AddressInfo).port}`
  const client = createEngineClient(resolveEndpoint({ configDir, host }, {}))
  const cli = { client: () => client, env: {}, configDir, stdout, signal } as unknown as Cli
  return await execCommand.run(cli, ['db', 'dump'], {})
}

test('exec fails if its connection is reset, although the command has succeeded', async () => {
  assert.equal(await runExec((socket) => socket.end()), 0)
  await assert.rejects(
    runExec((socket) => socket.resetAndDestroy()),
    { code: 'exec-disconnected' },
  )
})

test('an interrupt ends exec', async () => {
  const interrupt = new AbortController()
  await assert.rejects(
    runExec(() => interrupt.abort(), interrupt.signal),
    { name: 'AbortError' },
  )
})

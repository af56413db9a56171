/** The connection through a program such as ssh. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { Readable } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { test } from 'node:test'
import { toTunnel } from '../../../src/cli/transport.ts'

test('a reader that is slower than the exit of the program gets all output', async () => {
  const child = spawn('head', ['-c', '100000', '/dev/zero'])
  const tunnel = toTunnel(child)
  await once(child, 'exit')
  assert.equal((await buffer(tunnel)).length, 100_000)
})

test('the program can respond after the end of its input', async () => {
  const tunnel = toTunnel(spawn('wc', ['-c']))
  tunnel.end(Buffer.alloc(1_000_000))
  assert.equal((await text(tunnel)).trim(), '1000000')
})

test('input that the program does not read neither blocks the writer nor destroys the response', async () => {
  const tunnel = toTunnel(spawn('echo', ['refused']))
  await pipeline(Readable.from(Array.from({ length: 10 }, () => Buffer.alloc(1_000_000))), tunnel)
  assert.equal(await text(tunnel), 'refused\n')
})

test('an idle connection closes when the program exits, so that no request uses it again', async () => {
  await once(toTunnel(spawn('true')).resume(), 'close')
})

test('closing the connection ends the program', async () => {
  const child = spawn('cat')
  toTunnel(child).destroy()
  assert.deepEqual(await once(child, 'exit'), [0, null])
})

test('the failure of a program that has closed its output is not taken for a normal end', async () => {
  const child = spawn('sh', ['-c', 'echo half; exec >&-; sleep 0.1; exit 255'])
  const tunnel = toTunnel(child)
  child.on('exit', (status) => tunnel.destroy(new Error(`status ${status}`)))
  await assert.rejects(text(tunnel), /status 255/)
})

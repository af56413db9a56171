import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { guardTerminal, withCursor } from '../../../src/cli/output/terminal-guard.ts'

const MAIN = join(import.meta.dirname, '../../../src/cli/main.ts')
const HOSTILE = 'start\x9b2J\u202e\u2066\u200f\u2028\u{e0041}\x1b]52;c;eA==\x07\x1b[1A\r\bend'

test('the control characters in errors and fields of a node reach no terminal', async () => {
  await using server = createServer(({ url = '' }, response) => {
    const fails = url.includes('/failing/')
    response.writeHead(fails ? 500 : 200)
    response.end(JSON.stringify(fails ? { message: HOSTILE } : [{ Kind: 1, Path: HOSTILE }]))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const essaim = `${process.execPath} ${MAIN} --host tcp://127.0.0.1:${(server.address() as AddressInfo).port}`
  const commands = `${essaim} diff failing; ${essaim} diff working`
  const { stdout } = await promisify(execFile)('script', ['--quiet', '--command', commands, '/dev/null'])
  assert.equal(stdout.match(/start.*?end/gs)?.length, 2, stdout)
  assert.match(stdout, /^([ -~]*\r+\n)+$/)
})

function createGuarded(isTTY: boolean) {
  const written: string[] = []
  const stream = { isTTY, write: (data: unknown) => written.push(String(data)) } as unknown as NodeJS.WriteStream
  guardTerminal(stream)
  return { stream, written }
}

test("a terminal still gets colours, emoji, redrawn lines and a container's own output", () => {
  const { stream, written } = createGuarded(true)
  const text = '\x1b[31mé\t👩\u200d💻\x1b[0m\r\n\n'
  stream.write(text)
  withCursor(stream).write('\x1b[2A\x1b[2K\r\x9b\x1b[6n')
  stream.write(Buffer.from(HOSTILE))
  assert.deepEqual(written, [text, '\x1b[2A\x1b[2K\r\\x9b', HOSTILE])
})

test('a pipe gets every text unchanged', () => {
  const { stream, written } = createGuarded(false)
  stream.write(HOSTILE)
  assert.deepEqual(written, [HOSTILE])
})

/** For the same progress messages, docker and essaim draw the same on terminals of any width. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { Terminal } from '../../kit/terminal.ts'
import { DOCKER, dockerIsMissing, makeClients, type Clients } from './command-line.ts'

const MB = 1_000_000
const STORY = [
  { status: 'Pulling from a/b', id: 'latest' },
  { status: 'Pulling fs layer', progressDetail: {}, id: 'aaaaaaaaaaaa' },
  { status: 'Pulling fs layer', progressDetail: {}, id: 'bbbbbbbbbbbb' },
  { status: 'Downloading', progressDetail: { current: 3_456, total: 7 * MB }, id: 'bbbbbbbbbbbb' },
  { status: 'Waiting', progressDetail: {}, id: 'cccccccccccc' },
  { status: 'Downloading', progressDetail: { current: 3.5 * MB, total: 7 * MB }, id: 'aaaaaaaaaaaa' },
  { status: 'Downloading', progressDetail: { current: 512 }, id: 'cccccccccccc' },
  { status: 'Downloading', progressDetail: { current: 7 * MB, total: 7 * MB }, id: 'bbbbbbbbbbbb' },
  { status: 'Extracting', progressDetail: { current: 9 * MB, total: 7 * MB }, id: 'bbbbbbbbbbbb' },
  { status: 'Pull complete', progressDetail: {}, id: 'aaaaaaaaaaaa' },
  { status: 'Digest: sha256:0' },
  { status: 'Preparing', progressDetail: {}, id: 'dddddddddddd' },
  { status: 'Status: Downloaded newer image for a/b:latest' },
]

let clients: Clients
const engine = createServer((request, response) => {
  response.setHeader('Api-Version', '1.50')
  response.end(
    request.url?.includes('/images/create') === true ? STORY.map((line) => `${JSON.stringify(line)}\r\n`).join('') : '',
  )
})
before(async () => {
  clients = await makeClients((directory) => join(directory, 'engine.sock'))
  engine.listen(join(clients.directory, 'engine.sock'))
  await once(engine, 'listening')
})
after(() => {
  engine.close()
  clients.remove()
})

async function pullOn(columns: number, file: string, ...args: readonly string[]): Promise<string> {
  using terminal = Terminal.run(file, [...args, 'pull', 'a/b'], {
    columns,
    env: { DOCKER_HOST: `unix://${join(clients.directory, 'engine.sock')}`, DOCKER_CONFIG: clients.directory },
  })
  assert.equal(await terminal.ended, 0, terminal.shown)
  return terminal.shown
}

for (const columns of [80, 110, 111, 200]) {
  test(`a pull shows its progress on a terminal of ${columns} columns`, { skip: dockerIsMissing }, async () => {
    assert.equal(
      await pullOn(columns, process.execPath, '--', join(clients.directory, 'essaim.cjs')),
      await pullOn(columns, DOCKER),
    )
  })
}

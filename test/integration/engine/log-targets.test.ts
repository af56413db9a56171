/** Forwards container output to a real journald and to servers that the test runs. */
import assert from 'node:assert/strict'
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { existsSync, mkdirSync } from 'node:fs'
import { createServer, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { after, before, test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { decodeMultiStream, encode } from '@msgpack/msgpack'
import { eventually } from '../../kit/cluster.ts'
import { NodeUnderTest } from './node-under-test.ts'

const JOURNALD = '/lib/systemd/systemd-journald'
const JOURNAL_SOCKET = '/run/systemd/journal/socket'

const node = new NodeUnderTest()
let journald: ChildProcess | undefined

before(async () => {
  if (!existsSync(JOURNAL_SOCKET) && existsSync(JOURNALD)) {
    mkdirSync('/run/log/journal', { recursive: true })
    journald = spawn(JOURNALD, { stdio: 'ignore' })
    await eventually('the journal', async () => existsSync(JOURNAL_SOCKET))
  }
  await node.up()
})
after(async () => {
  await node.down()
  journald?.kill()
})

const shell = (text: string): { readonly Cmd: readonly string[] } => ({ Cmd: ['sh', '-c', text] })
const logging = (Type: string, Config: Readonly<Record<string, string>> = {}): { readonly HostConfig: object } => ({
  HostConfig: { LogConfig: { Type, Config } },
})

/** Records the messages of all connections. */
class SyslogServer {
  readonly path: string
  readonly #server: Server
  readonly #sockets = new Set<Socket>()
  text = ''

  constructor(path: string) {
    this.path = path
    this.#server = createServer((socket) => {
      this.#sockets.add(socket)
      socket.on('data', (data) => (this.text += data.toString()))
    }).listen(path)
  }

  get lines(): readonly string[] {
    return this.text.split('\n').slice(0, -1)
  }

  close(): void {
    this.#server.close()
    for (const socket of this.#sockets) socket.destroy()
  }
}

test(
  "journald gets each line with Docker's fields, and the local log stays readable",
  { skip: existsSync(JOURNALD) || existsSync(JOURNAL_SOCKET) ? false : 'there is no journald' },
  async () => {
    const { id, stdout, stderr } = await node.run({
      ...shell('echo out; echo err >&2'),
      Labels: { 'com.example.team': 'blue' },
      ...logging('journald', { tag: 'web/{{.ID}}', labels: 'com.example.team' }),
    })
    assert.deepEqual([stdout, stderr], ['out\n', 'err\n'])
    const entries = await eventually('two entries', async () => {
      const found = execFileSync('journalctl', ['--no-pager', '--output=json', `CONTAINER_ID_FULL=${id}`], {
        encoding: 'utf8',
      })
        .split('\n')
        .filter((line) => line !== '')
      return found.length === 2 && found.map((line) => JSON.parse(line) as Record<string, string>)
    })
    const fields = [
      'MESSAGE',
      'PRIORITY',
      'CONTAINER_ID',
      'CONTAINER_TAG',
      'SYSLOG_IDENTIFIER',
      'IMAGE_NAME',
      'COM_EXAMPLE_TEAM',
    ]
    const tag = `web/${id.slice(0, 12)}`
    assert.deepEqual(entries.map((entry) => fields.map((field) => entry[field])).sort(), [
      ['err', '3', id.slice(0, 12), tag, tag, 'busybox', 'blue'],
      ['out', '6', id.slice(0, 12), tag, tag, 'busybox', 'blue'],
    ])
  },
)

test('a syslog server gets every line in order, despite SIGKILL of the daemon and its own downtime', async () => {
  const path = join(node.directory, 'syslog')
  const count = 3000
  let server = new SyslogServer(path)
  const id = await node.create({
    ...shell(`i=0; while [ $i -lt ${count} ]; do echo "line $i"; i=$((i+1)); [ $((i % 300)) = 0 ] && sleep 0.3; done`),
    ...logging('syslog', {
      'syslog-address': `unix://${path}`,
      'syslog-format': 'rfc5424',
      tag: 'app',
      'cache-max-size': '20k',
      'cache-max-file': '9',
    }),
  })
  await node.startContainer(id)
  await eventually('some lines', async () => server.lines.length > 300)
  await node.end('SIGKILL')
  const first = server.lines
  server.close()
  await node.start()
  // While the server is down, the output waits in the log file.
  await eventually('more lines', async () => (await node.output(id)).stdout.includes('line 1500\n'))
  server = new SyslogServer(path)
  await eventually('the last line', async () => server.text.includes(`line ${count - 1}\n`))
  server.close()
  const numbers = [...first, ...server.lines].map((line) => {
    const number = /^<30>1 \S+ \S+ app \d+ app - line (\d+)$/.exec(line)?.[1]
    assert.ok(number !== undefined, line)
    return Number(number)
  })
  // The line that was sent at the moment of the kill may be repeated.
  const repeated = numbers.filter((number, index) => index > 0 && number === numbers[index - 1])
  assert.ok(repeated.length <= 1, repeated.join())
  assert.deepEqual(
    [...new Set(numbers)],
    Array.from({ length: count }, (_, index) => index),
  )
})

test('a container does not start if its log target is unreachable, and reports why', async () => {
  const id = await node.create({
    ...shell('true'),
    ...logging('syslog', { 'syslog-address': `unix://${join(node.directory, 'nobody')}` }),
  })
  const reply = await node.call('POST', `/containers/${id}/start`)
  assert.equal(reply.status, 500)
  assert.match(reply.json<{ message: string }>().message, /failed to initialize logging driver: .*no such file/)
})

test('the log cannot be read if the local copy is disabled', async () => {
  const server = new SyslogServer(join(node.directory, 'unread'))
  const id = await node.create({
    ...shell('echo x'),
    ...logging('syslog', { 'syslog-address': `unix://${server.path}`, 'cache-disabled': 'true' }),
  })
  await node.startContainer(id)
  await eventually('the line', async () => server.text.endsWith(': x\n'))
  const reply = await node.call('GET', `/containers/${id}/logs?stdout=1`)
  assert.equal(reply.status, 501)
  assert.match(reply.json<{ message: string }>().message, /configured logging driver does not support reading/)
  server.close()
})

/** Runs in the daemon's network namespace, and prints each datagram or TCP segment for port 12201 in hexadecimal. */
const GELF_SERVER = `const show = (data) => console.log(data.toString('hex'))
  net.createServer((client) => client.on('data', show)).listen(12201, () => dgram.createSocket('udp4', show).bind(12201, () => console.log('')))`

test("a GELF server gets Docker's fields, compressed or in chunks over UDP, and over TCP", async (t) => {
  const server = spawn('nsenter', [`--net=/run/netns/${node.namespace}`, process.execPath, '-e', GELF_SERVER])
  t.after(() => server.kill())
  const lines = createInterface({ input: server.stdout })[Symbol.asyncIterator]()
  const next = async (): Promise<Buffer> => Buffer.from(String((await lines.next()).value), 'hex')
  const parse = (data: Buffer): Record<string, unknown> => JSON.parse(data.toString()) as Record<string, unknown>
  await next()
  const udp = { 'gelf-address': 'udp://127.0.0.1:12201' }
  const { id } = await node.run({
    ...shell('echo; echo err >&2'),
    Env: ['TEAM=blue'],
    ...logging('gelf', { ...udp, env: 'TEAM' }),
  })
  assert.partialDeepStrictEqual(parse(gunzipSync(await next())), {
    version: '1.1',
    short_message: 'err',
    level: 3,
    _container_id: id,
    _image_name: 'busybox',
    _TEAM: 'blue',
  })

  await node.run({ ...shell('printf "%02000d\\n" 0'), ...logging('gelf', { ...udp, 'gelf-compression-type': 'none' }) })
  const chunks = [await next(), await next()]
  assert.match(chunks.map((chunk) => chunk.toString('hex', 0, 12)).join(), /^1e0f(.{16})0002,1e0f\1(?:0102)$/)
  assert.equal(parse(Buffer.concat(chunks.map((chunk) => chunk.subarray(12))))['short_message'], '0'.repeat(2000))

  await node.run({ ...shell('echo out'), ...logging('gelf', { 'gelf-address': 'tcp://127.0.0.1:12201' }) })
  assert.match((await next()).toString(), /^\{.*"short_message":"out".*"level":6\}\0$/)
})

test('a Fluentd server that starts late gets every line, and again if it has not confirmed it', async (t) => {
  const path = join(node.directory, 'fluentd')
  const options = {
    'fluentd-address': `unix://${path}`,
    'fluentd-async': 'true',
    'fluentd-request-ack': 'true',
    tag: 'app',
  }
  const id = await node.create({ ...shell('echo short; printf "%030000d\\n" 0'), ...logging('fluentd', options) })
  await node.startContainer(id)
  const records: Record<string, string>[] = []
  const serve = async (client: Socket): Promise<void> => {
    for await (const message of decodeMultiStream(client)) {
      const [tag, , record, { chunk }] = message as [string, number, Record<string, string>, { chunk: string }]
      if (records.push({ tag, ...record }) === 1) return
      client.write(encode({ ack: chunk }))
    }
  }
  const server = createServer((client) => void serve(client)).listen(path)
  t.after(() => server.close())
  await eventually('four records', async () => records.length === 4)
  const short = { tag: 'app', log: 'short', source: 'stdout', container_id: id }
  const parts = [
    { partial_ordinal: '1', partial_last: 'false' },
    { partial_ordinal: '2', partial_last: 'true', partial_id: records[2]?.['partial_id'] },
  ]
  assert.partialDeepStrictEqual(records, [short, short, ...parts])
  assert.equal(records.map((record) => record['log']).join(''), `shortshort${'0'.repeat(30_000)}`)
})

test('a line that is written in parts has one timestamp', async () => {
  const id = await node.create({
    ...shell('echo first; for part in a b c; do printf $part; sleep 0.2; done; echo'),
    Tty: true,
  })
  await node.startContainer(id)
  await node.call('POST', `/containers/${id}/wait`)
  const reply = await node.call('GET', `/containers/${id}/logs?stdout=1&timestamps=1`)
  assert.match(reply.body.toString(), /^\S+Z first\r\n\S+Z abc\r\n$/)
})

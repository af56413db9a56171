import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import WebSocket from 'ws'
import { eventually } from '../../kit/cluster.ts'
import { splitFrames, unframe } from '../../kit/unframe.ts'
import { NodeUnderTest } from './node-under-test.ts'

const node = new NodeUnderTest()
before(() => node.up())
after(() => node.down())

const shell = (text: string): { readonly Cmd: readonly string[] } => ({ Cmd: ['sh', '-c', text] })
const logging = (Type: string, Config: Readonly<Record<string, string>> = {}): { readonly HostConfig: object } => ({
  HostConfig: { LogConfig: { Type, Config } },
})

async function conmonOf(id: string): Promise<number> {
  const status = readFileSync(`/proc/${(await node.inspect(id)).State.Pid}/status`, 'utf8')
  return Number(/^PPid:\s+(\d+)/m.exec(status)?.[1])
}

/** Resolves when the socket is open. `all` resolves with the received data when it closes. */
async function attachSocket(
  id: string,
  query: string,
): Promise<{ readonly socket: WebSocket; readonly all: Promise<string> }> {
  const socket = new WebSocket(`ws+unix://${node.socket}:/v1.50/containers/${id}/attach/ws?${query}`)
  const chunks: Buffer[] = []
  // The first message may come in one packet with the handshake.
  socket.on('message', (data: Buffer) => chunks.push(data))
  const all = once(socket, 'close').then(() => Buffer.concat(chunks).toString())
  await once(socket, 'open')
  return { socket, all }
}

test('a WebSocket carries what is typed and what is printed, unframed, and closes with the container', async () => {
  const id = await node.create({
    ...shell('echo problem >&2; read line; echo "got $line"'),
    OpenStdin: true,
    StdinOnce: true,
  })
  const { socket, all } = await attachSocket(id, 'stream=1&stdin=1&stdout=1&stderr=1')
  await node.startContainer(id)
  socket.send('hello\n')
  assert.deepEqual((await all).split('\n').toSorted(), ['', 'got hello', 'problem'])
  assert.equal(await node.wait(id), 0)
})

test('the exit code is known when the attached streams end', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'] })
  const { all } = await attachSocket(id, 'stream=1&stdout=1')
  await node.startContainer(id)
  // conmon always closes the streams before the end is known. If it is killed, the time between the two is long.
  process.kill(await conmonOf(id), 'SIGKILL')
  await all
  const { State } = await node.inspect(id)
  assert.deepEqual([State.Running, State.ExitCode], [false, 255])
})

test('a WebSocket gives only the streams that are requested, and the log before them', async () => {
  const { id } = await node.run(shell('echo out; echo err >&2'))
  assert.equal(await (await attachSocket(id, 'logs=1&stdout=1')).all, 'out\n')
})

test('a request without a WebSocket handshake is refused, and the connection stays usable', async () => {
  const id = await node.create({ Cmd: ['true'] })
  const reply = await node.call('GET', `/containers/${id}/attach/ws?stream=1`)
  assert.equal(reply.status, 400)
  assert.match(reply.json<{ message: string }>().message, /not websocket protocol/)
  const half = await new Promise<number | undefined>((resolve, reject) => {
    const sent = request(
      {
        socketPath: node.socket,
        path: `/v1.50/containers/${id}/attach/ws?stream=1`,
        headers: { Connection: 'Upgrade', Upgrade: 'websocket' },
      },
      (response) => {
        response.resume()
        resolve(response.statusCode)
      },
    )
    sent.on('error', reject)
    sent.end()
  })
  assert.equal(half, 400)
  const missing = new WebSocket(`ws+unix://${node.socket}:/v1.50/containers/nosuch/attach/ws`)
  const [error] = (await once(missing, 'error')) as [Error]
  assert.match(error.message, /404/)
})

test('a log that rotates loses no line, to a follower nor to a later reader', async () => {
  const count = 6000
  const id = await node.create({
    ...shell(
      `i=0; while [ $i -lt ${count} ]; do echo "line $i of a log that is longer than its files"; i=$((i+1)); [ $((i % 1000)) = 0 ] && sleep 1; done`,
    ),
    ...logging('json-file', { 'max-size': '50k', 'max-file': '40', compress: 'true' }),
  })
  await node.startContainer(id)
  const followed = node.call('GET', `/containers/${id}/logs?stdout=1&follow=1`)
  assert.equal(await node.wait(id), 0)
  const expected = Array.from(
    { length: count },
    (_, index) => `line ${index} of a log that is longer than its files\n`,
  ).join('')
  assert.equal(unframe((await followed).body).stdout, expected)
  assert.equal((await node.output(id)).stdout, expected)
  const names = readdirSync(join(node.directory, 'data/containers', id)).filter((name) =>
    name.startsWith('container.log'),
  )
  assert.ok(names.includes('container.log') && names.length > 2, names.join())
  assert.ok(
    names.some((name) => name.endsWith('.gz')),
    names.join(),
  )
})

test('each frame of a log has one line, also after a burst', async () => {
  const burst = 'busybox seq 100000 120000 >/burst; busybox cat /burst'
  const id = await node.create(shell(`${burst}; printf half; echo other >&2; sleep 0.2; echo rest; printf end`))
  await node.startContainer(id)
  const read = async (query: string): Promise<readonly string[]> => {
    const { body } = await node.call('GET', `/containers/${id}/logs?stdout=1&${query}`)
    return splitFrames(body).map(({ data }) => data.toString())
  }
  const expected = [...Array.from({ length: 20_001 }, (_, index) => `${100_000 + index}\n`), 'halfrest\n', 'end']
  assert.deepEqual(await read('follow=1'), expected)
  const stamped = await read('timestamps=1')
  assert.deepEqual(
    stamped.map((frame) => frame.replace(/^\S{29}Z /, '')),
    expected,
  )
  assert.deepEqual(await read('tail=2'), expected.slice(-2))
  const goZeroTime = '-62135596800.000000000'
  assert.deepEqual(await read(`since=${goZeroTime}&until=${goZeroTime}`), expected)
})

test('details are the labels, variables and tag that the log options name', async () => {
  const { id } = await node.run({
    ...shell('echo x'),
    Labels: { 'of.mine': 'a b', other: 'c' },
    Env: ['STAGE=test'],
    ...logging('json-file', { labels: 'of.mine', env: 'STAGE', tag: '{{.ImageName}}' }),
  })
  assert.equal(
    unframe((await node.call('GET', `/containers/${id}/logs?stdout=1&details=1`)).body).stdout,
    'STAGE=test,of.mine=a+b,tag=busybox x\n',
  )
  const plain = await node.run(shell('echo x'))
  assert.equal(unframe((await node.call('GET', `/containers/${plain.id}/logs?stdout=1&details=1`)).body).stdout, ' x\n')
})

test('without a log driver nothing is kept, and attaching still works', async () => {
  const id = await node.create({ ...shell('echo seen'), ...logging('none') })
  const { all } = await attachSocket(id, 'stream=1&stdout=1')
  await node.startContainer(id)
  assert.equal(await all, 'seen\n')
  const reply = await node.call('GET', `/containers/${id}/logs?stdout=1`)
  assert.equal(reply.status, 501)
  assert.equal(reply.json<{ message: string }>().message, 'configured logging driver does not support reading')
  assert.equal(existsSync(join(node.directory, 'data/containers', id, 'container.log')), false)
})

test('a log driver or option that is not here is refused when the container is created', async () => {
  for (const [driver, options, words] of [
    ['awslogs', {}, "logger: no log driver named 'awslogs' is registered"],
    ['json-file', { x: '1' }, "unknown log opt 'x' for json-file log driver"],
  ] as const) {
    const reply = await node.call('POST', '/containers/create', {
      Image: 'busybox',
      Cmd: ['true'],
      ...logging(driver, options),
    })
    assert.deepEqual([reply.status, reply.json<{ message: string }>().message], [400, words])
  }
})

test('a terminal takes a new size', async () => {
  const id = await node.create({
    ...shell('trap "stty size; exit 0" WINCH; echo ready; while :; do sleep 0.05; done'),
    Tty: true,
  })
  const { socket, all } = await attachSocket(id, 'stream=1&stdout=1')
  const ready = once(socket, 'message')
  await node.startContainer(id)
  await ready
  assert.equal((await node.call('POST', `/containers/${id}/resize?h=40&w=120`)).status, 200)
  assert.match(await all, /40 120/)
})

test('a terminal ends with the last of several sizes that conmon reads together', async () => {
  const id = await node.create({ ...shell('until [ "$(stty size)" = "43 123" ]; do sleep 0.05; done'), Tty: true })
  await node.startContainer(id)
  const conmon = await conmonOf(id)
  process.kill(conmon, 'SIGSTOP')
  for (const size of ['h=41&w=121', 'h=42&w=122', 'h=43&w=123'])
    assert.equal((await node.call('POST', `/containers/${id}/resize?${size}`)).status, 200)
  process.kill(conmon, 'SIGCONT')
  await eventually('the last size', async () => !(await node.inspect(id)).State.Running)
})

test('input that arrives together with the detach keys reaches the container, up to the keys', async () => {
  const id = await node.create({ ...shell('read a; read b; echo "got $a $b"'), OpenStdin: true, Tty: true })
  await node.startContainer(id)
  const first = await attachSocket(id, 'stream=1&stdin=1&stdout=1')
  first.socket.send('before\n\x10\x11after\n')
  await first.all
  const second = await attachSocket(id, 'stream=1&stdin=1&stdout=1')
  second.socket.send('second\nthird\n')
  assert.match(await second.all, /got before second/)
})

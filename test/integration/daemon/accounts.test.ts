/** The daemon reports each event and each object once, with the right values. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import { after, before, test } from 'node:test'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('a')
const daemon = machine.daemon()

before(async () => {
  await daemon.start()
  await daemon.importBox(['sleep', 'true'])
})
after(() => machine.remove())

interface Event {
  readonly Type: string
  readonly Action: string
  readonly Actor: { readonly Attributes: Readonly<Record<string, string>> }
}

/** Collects events. `until` returns all of them when an event of this kind has arrived. */
async function listen(): Promise<{ until(type: string, action: string): Promise<readonly Event[]> }> {
  const call = request({ socketPath: daemon.socket, path: '/events', agent: false }).end()
  const [response] = (await once(call, 'response')) as [IncomingMessage]
  let text = ''
  response.on('data', (chunk: Buffer) => (text += chunk.toString()))
  response.on('error', () => undefined)
  const seen = (): readonly Event[] =>
    text
      .split('\r\n')
      .filter(Boolean)
      .map((line) => JSON.parse(line) as Event)
  return {
    async until(type, action) {
      while (!seen().some((event) => event.Type === type && event.Action === action)) await once(response, 'data')
      call.destroy()
      return seen()
    },
  }
}

test('a container is on its networks while it runs, and each connection is reported once', async () => {
  const network = (await daemon.call('POST', '/networks/create', { Name: 'other' })).json<{ Id: string }>().Id
  const { Id } = (await daemon.call('POST', '/containers/create', { Image: 'box:1', Cmd: ['sleep', '1000'] })).json<{
    Id: string
  }>()
  const events = await listen()
  await daemon.call('POST', `/networks/${network}/connect`, { Container: Id })
  await daemon.call('POST', `/networks/${network}/disconnect`, { Container: Id })
  await daemon.call('POST', `/containers/${Id}/start`)
  await daemon.call('POST', `/networks/${network}/connect`, { Container: Id })
  await daemon.call('POST', `/networks/${network}/disconnect`, { Container: Id })
  await daemon.call('DELETE', `/containers/${Id}?force=1`)
  const told = (await events.until('container', 'destroy'))
    .filter(({ Type }) => Type === 'network')
    .map(
      ({ Action, Actor }) =>
        `${Action} ${Actor.Attributes['name'] ?? ''} ${Actor.Attributes['container'] === Id ? 'with it' : ''}`,
    )
  assert.deepEqual(told, [
    'connect bridge with it',
    'connect other with it',
    'disconnect other with it',
    'disconnect bridge with it',
  ])
})

test('an unknown network is not found: immediately for a running container, and at the start for a stopped one', async () => {
  const { Id } = (await daemon.call('POST', '/containers/create', { Image: 'box:1', Cmd: ['sleep', '1000'] })).json<{
    Id: string
  }>()
  const connect = () => daemon.call('POST', '/networks/nowhere/connect', { Container: Id })
  await daemon.call('POST', `/containers/${Id}/start`)
  const whileRunning = await connect()
  await daemon.call('POST', `/containers/${Id}/stop?t=0`)
  // As with dockerd, the network may be created before the next start.
  assert.equal((await connect()).status, 200)
  for (const reply of [whileRunning, await daemon.call('POST', `/containers/${Id}/start`)]) {
    assert.equal(reply.status, 404)
    assert.match(reply.json<{ message: string }>().message, /network nowhere not found/)
  }
  await daemon.call('DELETE', `/containers/${Id}?force=1`)
})

test('the usage of the disk says which images are in use', async () => {
  const usage = async (): Promise<readonly number[]> =>
    (await daemon.call('GET', '/system/df'))
      .json<{ Images: readonly { Containers: number }[] }>()
      .Images.map(({ Containers }) => Containers)
  assert.deepEqual(await usage(), [0])
  const { Id } = (await daemon.call('POST', '/containers/create', { Image: 'box:1', Cmd: ['true'] })).json<{
    Id: string
  }>()
  assert.deepEqual(await usage(), [1])
  await daemon.call('DELETE', `/containers/${Id}`)
})

/** `essaim stack env` keeps variables in the cluster. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { ManagerApi } from '../../kit/manager-api.ts'
import { makeClients, type Clients, type Result } from './command-line.ts'

let api: ManagerApi
let clients: Clients

before(async () => {
  api = await ManagerApi.start()
  await api.raiseFeatureLevel()
  clients = await makeClients(() => api.socket, { FROM_SHELL: 'a b' })
})
after(async () => {
  clients.remove()
  await api[Symbol.asyncDispose]()
})

const env = (line: string, input?: string): Promise<Result> =>
  clients.essaim(['stack', 'env', ...line.split(' ')], input)
const stored = (stack: string): unknown => api.cluster.store.view((view) => view.get('stackVariables', stack)?.values)

test('variables come from arguments, the shell and a file, and a list shows their values only on request', async () => {
  assert.equal((await env('set shop A=x=y FROM_SHELL EMPTY= --env-file -', "A=lost\nKEY='pa$s\nword'")).status, 0)
  assert.deepEqual(stored('shop'), { A: 'x=y', FROM_SHELL: 'a b', EMPTY: '', KEY: 'pa$s\nword' })
  assert.equal((await env('ls shop')).stdout, 'NAME\nA\nEMPTY\nFROM_SHELL\nKEY\n')
  assert.match((await env('ls --values shop')).stdout, /^A +x=y$/m)
  assert.equal((await env('rm shop A EMPTY FROM_SHELL KEY')).status, 0)
  assert.equal(stored('shop'), undefined)
})

test('a mistake changes nothing, and its message does not show the value', async () => {
  await env('set lab A=1')
  const mistakes: readonly (readonly [string, RegExp, string?])[] = [
    ['set lab B=2 PASSWORD hush', /variable 2 has no value/],
    ['set lab B=2 1hush=1', /the name of a variable has letters/],
    ['set lab', /no variables given/],
    ['set PASSWORD=hush B=2', /the name of a stack/],
    ['set lab --env-file -', /-:1: a variable in this value is not set/, 'B=pa$hush'],
    ['set lab --env-file -', /256 KiB/, `B=${'hush'.repeat(70_000)}`],
    ['rm lab A B', /stack lab has no variable B/],
  ]
  for (const [line, message, input] of mistakes) {
    const { status, stderr } = await env(line, input)
    assert.equal(status, 1, line)
    assert.match(stderr, message)
    assert.doesNotMatch(stderr, /hush/)
  }
  assert.deepEqual(stored('lab'), { A: '1' })
})

test("a name means one file's variable if there is no other, and otherwise that variable is named", async () => {
  await env('set --for db.env blog A=1')
  await env('set blog A=2 B=1')
  await env('set --for db.env blog B=2')
  assert.match((await env('set blog B=3')).stderr, /db.env:B keeps its own value/)
  assert.deepEqual(stored('blog'), { 'db.env:A': '2', B: '3', 'db.env:B': '2' })
})

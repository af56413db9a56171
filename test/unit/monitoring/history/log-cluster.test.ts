/** A manager's search, with nodes that are slow, lost or hostile. */
import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { PassThrough } from 'node:stream'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Service } from '../../../../proto/gen/objects.ts'
import type { LogSearchMessage } from '../../../../src/shared/api-types/logs.ts'
import { unavailable } from '../../../../src/shared/base/errors.ts'
import { ClusterSearch } from '../../../../src/monitoring/history/logs/cluster-search.ts'
import { LogJobs } from '../../../../src/monitoring/history/logs/index.ts'
import { formatTime } from '../../../../src/monitoring/history/logs/merge.ts'
import { toMissing } from '../../../../src/monitoring/history/logs/node-client.ts'
import type { Peers } from '../../../../src/shared/peer/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const { signal } = new AbortController()
const DONE = { done: true }
const INVENTORY = { nowMs: 9_000, services: [{ id: 'web', name: 'web', stack: '', archivedUntilMs: 5_000 }] }
const toLine = (ms: number, Text: string) => ({
  Time: formatTime(ms),
  ServiceID: 'web',
  TaskID: 't',
  Slot: 1,
  Stream: 'stdout',
  Text,
})

/** @param reports what each node sends for a search, before it falls silent. An unreachable node has none. */
function createCluster(reports: Readonly<Record<string, readonly unknown[] | undefined>>) {
  const clock = new ManualClock()
  const peers: Pick<Peers, 'askEach' | 'call' | 'stream'> = {
    askEach: (ask) =>
      Promise.all(
        Object.keys(reports).map((nodeId) =>
          ask(nodeId, signal).then(
            (reply) => ({ nodeId, hostname: nodeId, reply }),
            (error: unknown) => ({ nodeId, hostname: nodeId, error: error as Error }),
          ),
        ),
      ),
    call: (nodeId) =>
      reports[nodeId]
        ? Promise.resolve(INVENTORY as never)
        : Promise.reject(unavailable('node-unreachable', 'no response')),
    async stream(nodeId) {
      const socket = new PassThrough()
      socket.write((reports[nodeId] ?? []).map((report) => `${JSON.stringify(report)}\n`).join(''))
      return socket as unknown as Socket
    },
  }
  const control = {
    listServices: async () => ({
      services: [Service.fromPartial({ id: 'web', spec: { annotations: { name: 'web' } } })],
    }),
    logs: () => assert.fail(),
    getTask: () => assert.fail(),
  }
  const cluster = new ClusterSearch({ clock, peers, control, jobs: new LogJobs('/dev/null') })
  const search = async (): Promise<readonly string[]> => {
    const messages: LogSearchMessage[] = []
    for await (const message of await cluster.search({ services: [], stacks: [], follow: false }, undefined, signal))
      messages.push(message)
    return messages.flatMap(({ Lines = [], Missing }) =>
      Missing ? `${Missing.Node}! ${Missing.Reason}` : Lines.map(({ Node, Text }) => `${Node}: ${Text}`),
    )
  }
  return { clock, cluster, search }
}

test('a worker can only add lines under its own name, and only to the services that were asked for', async () => {
  const forged = [
    { ...toLine(2, 'forged'), Node: 'good', NodeID: 'good' },
    { ...toLine(3, 'other'), ServiceID: 'db' },
  ]
  const { search } = createCluster({
    good: [{ lines: [toLine(1, 'a'), toLine(4, 'b')] }, DONE],
    bad: [{ lines: forged }, DONE],
  })
  assert.deepEqual(await search(), ['good: a', 'bad: forged', 'good: b'])
})

for (const [name, reports, reason] of [
  ['sends invalid lines', [{ lines: [{ Time: 1 }] }], /invalid list of lines/],
  ['sends no object', [null], /./],
  ['reports for ever without a line', Array.from({ length: 400 }, () => ({})), /too long without a result/],
  ['cannot be reached', undefined, /no response/],
] as const)
  test(`a search returns the other nodes' lines, and names a node that ${name}`, async () => {
    const [line, missing = ''] = await createCluster({
      bad: reports,
      good: [{ lines: [toLine(1, 'a')] }, DONE],
    }).search()
    assert.deepEqual([line, missing.slice(0, 4)], ['good: a', 'bad!'])
    assert.match(missing, reason)
  })

test('a search gives up on a node that falls silent', async () => {
  const { clock, search } = createCluster({ silent: [] })
  const searching = search()
  await setImmediate()
  await clock.advance(15_000)
  assert.deepEqual(await searching, ['silent! the node has not responded for 15 s'])
})

test('docker service logs searches the archives up to the present, so that no line is cut at their end', async () => {
  assert.equal((await createCluster({ a: [DONE] }).cluster.archived('web', {}, signal))?.untilMs, INVENTORY.nowMs)
})

test('the reason for missing lines does not repeat the id of their node', () => {
  const reasons = ['node abc is not available', 'cannot reach node w1 (abc): no response']
  assert.deepEqual(
    reasons.map((reason) => toMissing({ NodeID: 'abc', Node: 'w1' }, reason).Reason),
    ['the node is not available', 'cannot reach node w1: no response'],
  )
})

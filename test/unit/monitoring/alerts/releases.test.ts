/** Two managers with real ledgers send messages about releases to a real webhook. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { EndedRelease, ProblemList } from '../../../../proto/gen/status.ts'
import { Alerts } from '../../../../src/monitoring/alerts/index.ts'
import { parseTarget } from '../../../../src/monitoring/alerts/targets.ts'
import type { AlertMessage } from '../../../../src/shared/api-types/status.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { parseMessage } from '../../../../src/shared/peer/calls/index.ts'
import { LEDGER } from '../../../../src/shared/peer/calls/status.ts'
import { AlertReceiver } from '../../../kit/alert-receiver.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const { signal } = new AbortController()
const HOUR_MS = 3_600_000

async function startManagers(t: TestContext) {
  const receiver = await AlertReceiver.start()
  const directory = mkdtempSync(join(tmpdir(), 'alerts-'))
  t.after(() => {
    receiver[Symbol.dispose]()
    rmSync(directory, { recursive: true, force: true })
  })
  const clock = new ManualClock()
  const request = { URL: `http://127.0.0.1:${receiver.httpPort}`, Stacks: ['shop'], Releases: true }
  const target = { ...parseTarget(request), id: 't', createdAtMs: clock.wallMs() }
  const releases: EndedRelease[] = []
  const managers = new Map<string, Alerts>()

  async function restart(nodeId: string): Promise<void> {
    const call = async (id: string, _name: string, body: { callBack: boolean }): Promise<unknown> =>
      parseMessage(LEDGER, await managers.get(id)!.copies.serve(body, nodeId, signal), 'bad-ledger', 'ledger')
    const alerts = new Alerts({
      ...{ clock, nodeId, logger: silentLogger, clusterId: 'c', delayMs: 4_000, file: join(directory, nodeId) },
      peers: { managers: () => [...managers.keys()], call: call as never },
      readProblems: async () => ProblemList.create({ hasMajority: true }),
      readReleases: async () => ({ releases }),
    })
    await alerts.copies.load()
    managers.set(nodeId, alerts)
  }
  async function release(fields: Partial<EndedRelease> = {}): Promise<void> {
    await clock.advance(1_000)
    const defaults = { stack: 'shop', number: releases.length + 1, outcome: 'deployed', endedAtMs: clock.wallMs() }
    releases.push(EndedRelease.create({ ...defaults, ...fields }))
  }
  /** Runs some rounds, and returns the messages that they have sent. */
  async function lead(nodeId: string): Promise<readonly AlertMessage[]> {
    for (let round = 0; round < 3; round += 1) await managers.get(nodeId)!.round([target], signal)
    return receiver.received.splice(0).map(({ body }) => JSON.parse(body) as AlertMessage)
  }
  await restart('m1')
  await restart('m2')
  return { receiver, directory, clock, restart, release, lead }
}

const toNumbers = (messages: readonly AlertMessage[]) =>
  messages.map((message) => message.Alerts.map(({ Release }) => Release?.Number))

test('a release is sent with its user and commit, but not an earlier one or that of another stack', async (t) => {
  const { clock, release, lead } = await startManagers(t)
  await release({ endedAtMs: clock.wallMs() - 1 })
  await release({ stack: 'staging' })
  await release({ user: 'ana', commit: `${'3f'.repeat(20)}-dirty`, commitSubject: 'Add a search box' })
  const [message, ...others] = await lead('m1')
  assert.deepEqual([message?.State, message?.Problem, others], ['release', null, []])
  assert.equal(message?.Text, 'Release 3 of shop by ana is complete. Commit 3f3f3f3f3f3f-dirty: Add a search box')
})

test('a new leader and a restarted one send the releases that were missed, and no others', async (t) => {
  const { receiver, clock, restart, release, lead } = await startManagers(t)
  await release()
  assert.deepEqual(toNumbers(await lead('m1')), [[1]])
  await release()
  await clock.advance(5 * HOUR_MS)
  assert.deepEqual(toNumbers(await lead('m2')), [[2]])
  receiver.status = 500
  await release()
  await lead('m2')
  receiver.status = 200
  await release()
  for (const nodeId of ['m1', 'm2']) await restart(nodeId)
  assert.deepEqual(toNumbers(await lead('m1')), [[4, 3]])
  await restart('m3')
  assert.deepEqual(await lead('m3'), [])
  await clock.advance(100 * HOUR_MS)
  assert.deepEqual(await lead('m1'), [])
})

test('a cluster that has lost all ledgers does not repeat its old releases', async (t) => {
  const { directory, clock, restart, release, lead } = await startManagers(t)
  await release()
  await lead('m1')
  await clock.advance(HOUR_MS)
  rmSync(directory, { recursive: true })
  for (const nodeId of ['m1', 'm2']) await restart(nodeId)
  await release()
  assert.deepEqual(toNumbers(await lead('m1')), [[2]])
})

test('more releases than the ledger keeps are one short message, which is not repeated', async (t) => {
  const { release, lead } = await startManagers(t)
  await lead('m1')
  for (let count = 0; count < 600; count += 1) await release()
  const [message, ...others] = await lead('m1')
  assert.match(message?.Text ?? '', /^500 releases, the newest first:\n(- Release .*\n){10}- and 490 more\.$/)
  assert.deepEqual(others, [])
})

test('a release whose text a target refuses does not hold back the others', async (t) => {
  const { receiver, release, lead } = await startManagers(t)
  receiver.spam = /casino/
  await release({ commit: 'abc', commitSubject: 'casino' })
  await release()
  assert.deepEqual(toNumbers(await lead('m1')), [[2]])
})

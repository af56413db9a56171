import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { openPlaneStore } from '../../../src/overlay/store.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

/** A directory in the place of a file makes each read fail. */
function openWithUnreadable(t: TestContext, ...names: readonly string[]) {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-plane-store-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const store = openPlaneStore({ stateDir: directory, execRoot: directory })
  for (const name of names) mkdirSync(join(directory, name))
  return { directory, store, clock: new ManualClock() }
}

test('startup waits for unreadable network records, and gives up only those that stay unreadable', async (t) => {
  const names = ['sandboxes/late.json', 'sandboxes/lost.json', 'cluster-network.json']
  const { directory, store, clock } = openWithUnreadable(t, ...names)
  const readable = store.untilReadable(clock)
  await clock.advance(20_000)
  const late = join(directory, 'sandboxes/late.json')
  rmSync(late, { recursive: true })
  writeFileSync(late, '{"containerId":"late"}')
  await Promise.all([readable, clock.advance(20_000)])
  assert.deepEqual(store.loadSandboxes(), [{ containerId: 'late' }])
  assert.deepEqual([...store.corruptSandboxes], ['lost'])
  assert.equal(store.loadCluster(), undefined)
})

test('no network record is given up while new files fail too', async (t) => {
  const { store, clock } = openWithUnreadable(t, 'sandboxes/kept.json', 'read-probe')
  await Promise.all([assert.rejects(store.untilReadable(clock), { code: 'EISDIR' }), clock.advance(40_000)])
})

/**
 * The manager's process outlives essaimd. The leader's essaimd sends the alerts, makes the backups and writes the
 * history.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { historySays } from '../kit/monitoring.ts'

test('a leader whose essaimd stays dead hands over, so that the history continues', async () => {
  await using cluster = await TestCluster.start({ name: 'nodaemon', hosts: ['m1', 'm2', 'm3'] })
  await cluster.formSwarm(['m1', 'm2', 'm3'])
  const m2 = cluster.host('m2')
  const roleOfFirst = (): Promise<string> =>
    m2.docker('node', 'ls', '-f', 'name=m1', '--format', '{{.Status}} {{.ManagerStatus}}')
  assert.equal(await roleOfFirst(), 'Ready Leader')
  await cluster.host('m1').killDaemon('SIGKILL')
  await eventually('m1 to lead while it is down', async () => (await roleOfFirst()) === 'Down Leader')
  await eventually('the handover', async () => (await roleOfFirst()) === 'Down Reachable', 180_000)
  await historySays(m2, /The node m[23] became the leader/)
})

/** The forecast and the progress of a drain of two nodes, in the client and in the dashboard. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { shell } from '../kit/backup-cluster.ts'
import { LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { MEMORY_IMAGE } from '../kit/memory-users.ts'
import { settledTasks } from '../kit/service-tasks.ts'

/** On m1, a task is ready only when the test says so. */
const HEALTH = `--env 'NODE={{.Node.Hostname}}' --health-cmd '[ $NODE != m1 ] || [ -e /go ]' --health-interval 1s --health-retries 600`

test('a drain of two nodes names its pauses before, and says what it waits for', async () => {
  await using cluster = await TestCluster.start({ name: 'e2drain', hosts: ['m1', 'w1', 'w2'] })
  const m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(MEMORY_IMAGE)
  const create = (flags: string) =>
    shell(m1, `essaim service create --detach --stop-grace-period 1ms ${flags} ${MEMORY_IMAGE} sleep 6000`)
  await m1.docker('node', 'update', '--availability=pause', 'm1')
  await create(`--name web --replicas 2 ${HEALTH}`)
  await create('--name single')
  await settledTasks(m1, 'web', 2)
  const [single] = await settledTasks(m1, 'single', 1)
  await m1.docker('node', 'update', '--availability=active', 'm1')

  const forecast = (flags: string) => shell(m1, `essaim node drain --dry-run ${flags} || echo "status $?"`)
  assert.match(await forecast('w1 w2 w1'), /would pause:\n- single .* on m1: it has one ready .*\n\n[^]*changed\.\s*$/)
  assert.match(await forecast('--failure w1 w2'), /would pause:\n- single .*\n- web .*no other node has a ready/)
  assert.match(await forecast('--failure w1 m1'), /Without w1, m1, the managers have no majority[^]*status 1/)

  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.start(['-H', `unix://${m1.socket}`])
  const page = await browser.open(await dashboard.link())
  await page.goto(`${dashboard.origin}/#/nodes/${single?.NodeID}?tab=drain`)
  await page.getByText('single is down while it restarts').waitFor()

  const drain = shell(m1, 'essaim node drain w1 w2')
  await page.goto(`${dashboard.origin}/#/nodes`)
  await page
    .getByText(/Waiting for web\.\d to become ready on m1/)
    .first()
    .waitFor()
  assert.match(
    await shell(m1, 'essaim status'),
    /The drain of w\d waits for:[^]*- web\.\d to become ready[^]*No problems/,
  )
  await eventually('both replicas on m1', async () => {
    const ids = (await m1.docker('ps', '--quiet', '--filter', 'name=web')).split('\n')
    for (const id of ids) await m1.docker('exec', id, 'busybox', 'touch', '/go')
    return ids.length === 2
  })
  assert.match(await drain, /waiting for web\.\d to [^]*Nodes w1, w2 may be switched off/)
  assert.match(await shell(m1, 'essaim status'), /^No problems/)
  assert.deepEqual(browser.faults, [])
})

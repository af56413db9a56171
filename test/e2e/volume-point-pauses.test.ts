/** The pauses for restore points must go unnoticed by everything else that works on a container. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'
import { runningTask } from '../kit/volumes.ts'

const COMPOSE = `services:
  web:
    image: postgres:15
    entrypoint: [sh, -c, 'trap "sleep 1; exit 0" TERM; while :; do date >>/data/log; sleep 0.1; done']
    stop_signal: SIGTERM
    healthcheck: { test: 'true', interval: 50ms, retries: 1 }
    volumes: [data:/data]
    deploy: { update_config: { monitor: 1ms } }
volumes: { data: }`

test('no exec, health check or stop fails while restore points follow each other', async () => {
  await using cluster = await TestCluster.start({ name: 'e2pause', hosts: ['m1'] })
  const m1 = cluster.host('m1')
  using shell = new Shell(m1)
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1], 'postgres')])
  shell.write('compose.yaml', COMPOSE)
  await shell.run('essaim stack deploy shop')
  const { container } = await runningTask(cluster, m1, 'shop_web')
  const made: string[] = []
  const makePoint = async (): Promise<string | undefined> => {
    const { ID } = (await m1.api('POST', '/volume-history/points', { Stack: 'shop' })).body as { ID?: string }
    if (ID === undefined) return undefined
    made.push(ID)
    await m1.api('DELETE', `/volume-history/points/${ID}`)
    return ID
  }
  await eventually('the first point', makePoint)
  const ended = new AbortController()
  const keepPausing = async (): Promise<void> => {
    while (!ended.signal.aborted) await makePoint()
  }
  const keepExecuting = async (): Promise<void> => {
    while (made.length < 30) assert.equal(await m1.docker('exec', container, 'echo', 'ok'), 'ok')
  }
  const use = async (): Promise<void> => {
    await Promise.all([keepExecuting(), keepExecuting()])
    assert.equal(await m1.docker('inspect', '--format', '{{.State.Health.Status}}', container), 'healthy')
    await m1.docker('stop', container)
    assert.equal(await m1.docker('inspect', '--format', '{{.State.ExitCode}}', container), '0')
  }
  await Promise.all([keepPausing(), use().finally(() => ended.abort())])
})

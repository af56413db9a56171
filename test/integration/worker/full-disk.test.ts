/** A worker whose database is on a small tmpfs that fills up. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { appendFileSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { TaskState } from '../../../proto/gen/objects.ts'
import { AgentStore } from '../../../src/worker/state/agent-store.ts'
import { eventually } from '../../kit/cluster.ts'
import { assignedTask, ManagerGroup } from '../../kit/manager-group.ts'
import { TestAgent } from '../../kit/test-agent.ts'

const TIMEOUT_MS = 120_000

test('tasks that are removed end although the disk is full, and are forgotten once there is space', async (context) => {
  const dataRoot = mkdtempSync(join(tmpdir(), 'essaim-full-worker-'))
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=4m', 'disk', dataRoot])
  context.after(() => {
    execFileSync('umount', ['--lazy', dataRoot])
    rmSync(dataRoot, { recursive: true })
  })
  await using group = await ManagerGroup.start(1)
  await group.addNode('w1')
  await group.addTask({ id: 't1', nodeId: 'w1' })
  const agent = await TestAgent.start(group, 'w1', { dataRoot })
  try {
    await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)

    const ballast = join(dataRoot, 'ballast')
    assert.throws(() => {
      for (;;) appendFileSync(ballast, Buffer.alloc(4096))
    }, /ENOSPC/)
    await group.write((view) => {
      view.remove('task', 't1')
      // Larger than the free space in the database's last block.
      const labels = { padding: 'x'.repeat(16_384) }
      view.create('task', assignedTask({ id: 't2', nodeId: 'w1', serviceAnnotations: { name: 'web', labels } }))
    })
    await eventually('the new task alone', async () => agent.executor.containers.join() === 't2', TIMEOUT_MS)

    rmSync(ballast)
    await agent.worker.stop()
    const store = new AgentStore(join(dataRoot, 'worker'))
    assert.deepEqual([...(await store.open('w1')).items.tasks.keys()], ['t2'])
    await store.close()
  } finally {
    await agent.worker.stop()
  }
})

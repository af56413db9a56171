/** A task with data waits while an earlier container of its slot runs. This is how it recognises one. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Task } from '../../../proto/gen/objects.ts'
import { containerController } from '../../../src/worker/executor/container-controller.ts'

const TASK = Task.create({ id: 'new', slot: 1, serviceAnnotations: { name: 'db' } })

for (const [what, name, isRival] of [
  ['an earlier container of its slot', 'db.1.old', true],
  ['its own container', 'db.1.new', false],
  ['the container of a slot whose number begins the same', 'db.10.old', false],
] as const)
  test(`a task ${isRival ? 'waits' : 'does not wait'} for ${what}`, async () => {
    const engine = { list: async () => [{ Labels: { 'com.docker.swarm.task.name': name } }] }
    const controller = containerController({ engine } as never, () => TASK)
    assert.equal(await controller.hasRival?.(), isRival)
  })

/** The guarantees of every executor. The suite runs on the real executor, and on the fake one that other tests use. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { Task, TaskState } from '../../../proto/gen/objects.ts'
import type { Executor } from '../../../src/worker/executor/contract.ts'

export interface ExecutorUnderTest {
  readonly executor: Executor
  /** An image with a shell. */
  readonly image: string
  /** False if the executor does not support health checks. */
  readonly healthChecks: boolean
  close(): Promise<void>
}

const never = (): AbortSignal => new AbortController().signal
const LIMIT = { timeout: 30_000 }
const MISSING_IMAGE = 'essaim.invalid/missing:none'

export function executorCompliance(name: string, make: () => Promise<ExecutorUnderTest>): void {
  describe(`executor: ${name}`, LIMIT, () => {
    let subject: ExecutorUnderTest
    let count = 0
    before(async () => {
      subject = await make()
    })
    after(() => subject.close())

    const taskOf = (script: string, image = subject.image): Task => {
      count += 1
      return Task.fromPartial({
        id: `task${count}`,
        serviceId: 'compliance',
        nodeId: 'node1',
        slot: count,
        serviceAnnotations: { name: 'compliance' },
        desiredState: TaskState.RUNNING,
        spec: {
          runtime: { $case: 'container', value: { image, args: ['sh', '-c', script], stopGracePeriodNs: 0 } },
        },
      })
    }
    const running = async (script: string): Promise<{ task: Task; controller: ReturnType<Executor['controller']> }> => {
      const task = taskOf(script)
      const controller = subject.executor.controller(() => task)
      await controller.prepare(never())
      await controller.start(never())
      return { task, controller }
    }

    test('a prepared task has a container that does not run', async () => {
      const task = taskOf('sleep 1000')
      const controller = subject.executor.controller(() => task)
      await controller.prepare(never())
      await controller.prepare(never())
      const facts = await controller.facts()
      assert.ok(facts.container?.containerId)
      assert.equal(facts.container.pid, 0)
      assert.equal((await subject.executor.leftovers()).filter((id) => id === task.id).length, 1)
      await controller.remove()
    })

    test('a started task has a process, and a second start changes nothing', async () => {
      const { controller } = await running('sleep 1000')
      const first = await controller.facts()
      assert.ok((first.container?.pid ?? 0) > 0)
      await controller.start(never())
      assert.deepEqual(await controller.facts(), first)
      await controller.remove()
    })

    test('a task that ends reports its exit status', async () => {
      for (const code of [0, 3]) {
        const { controller } = await running(`exit ${code}`)
        assert.deepEqual(await controller.wait(never()), { exitCode: code, error: '' })
        assert.equal((await controller.facts()).container?.exitCode, code)
        await controller.remove()
      }
    })

    test('an aborted wait leaves the task running', async () => {
      const { controller } = await running('sleep 1000')
      const abort = new AbortController()
      const waiting = controller.wait(abort.signal)
      abort.abort(new Error('cut short'))
      await assert.rejects(waiting)
      assert.ok(((await controller.facts()).container?.pid ?? 0) > 0)
      await controller.remove()
    })

    test('shutdown stops a running task, and succeeds for stopped and unknown tasks', async () => {
      const { controller } = await running('sleep 1000')
      await controller.shutdown(never())
      await controller.shutdown(never())
      const exit = await controller.wait(never())
      assert.notEqual(exit.exitCode, 0)
      await controller.remove()
      const task = taskOf('sleep 1000')
      await subject.executor.controller(() => task).shutdown(never())
    })

    test('another process finds the task again, and does not start it twice', async () => {
      const { task, controller } = await running('sleep 1000')
      const before = await controller.facts()
      const again = subject.executor.controller(() => task)
      await again.prepare(never())
      await again.start(never())
      assert.deepEqual(await again.facts(), before)
      await again.shutdown(never())
      assert.notEqual((await again.wait(never())).exitCode, 0)
      await again.remove()
    })

    test('removal deletes everything, works on a running task, and can be repeated', async () => {
      const { task, controller } = await running('sleep 1000')
      await controller.remove()
      await controller.remove()
      assert.ok(!(await subject.executor.leftovers()).includes(task.id))
      const left = await running('sleep 1000')
      await subject.executor.removeLeftover(left.task.id)
      assert.ok(!(await subject.executor.leftovers()).includes(left.task.id))
    })

    test('what a task wrote can be read, also after its end', async () => {
      const { controller } = await running('echo one; echo two; exit 0')
      await controller.wait(never())
      const lines: string[] = []
      const options = { follow: false, stdout: true, stderr: true, tail: -1, sinceMs: 0, untilMs: 0 }
      for await (const entry of controller.logs(options, never())) lines.push(entry.data.toString())
      assert.deepEqual(lines, ['one\n', 'two\n'])
      const last: string[] = []
      for await (const entry of controller.logs({ ...options, tail: 1 }, never())) last.push(entry.data.toString())
      assert.deepEqual(last, ['two\n'])
      await controller.remove()
    })

    const checked = (script: string, healthTest: string): Task => {
      const task = taskOf(script)
      assert.ok(task.spec?.runtime?.$case === 'container')
      const healthCheck = {
        test: ['CMD-SHELL', healthTest],
        intervalNs: 1e8,
        timeoutNs: 1e9,
        retries: 2,
        startPeriodNs: 0,
        startIntervalNs: 0,
      }
      return {
        ...task,
        spec: { ...task.spec, runtime: { $case: 'container', value: { ...task.spec.runtime.value, healthCheck } } },
      }
    }

    test('a task with a health check has started only when it is healthy, and one that turns unhealthy is stopped', async () => {
      if (!subject.healthChecks) return
      const task = checked(': > /ready; sleep 1; : > /gone; sleep 1000', '[ -e /ready ] && ! [ -e /gone ]')
      const controller = subject.executor.controller(() => task)
      await controller.prepare(never())
      await controller.start(never())
      const exit = await controller.wait(never())
      assert.equal(exit.error, 'dockerexec: unhealthy container')
      assert.equal((await controller.facts()).container?.pid, 0)
      await controller.remove()
    })

    test('a task that ends before it is healthy has not started', async () => {
      if (!subject.healthChecks) return
      const task = checked('sleep 0.3; exit 4', 'exit 1')
      const controller = subject.executor.controller(() => task)
      await controller.prepare(never())
      await assert.rejects(controller.start(never()), /task: non-zero exit \(4\)|unhealthy container/)
      await controller.remove()
    })

    test('the error names an unavailable image', async () => {
      const task = taskOf('exit 0', MISSING_IMAGE)
      const controller = subject.executor.controller(() => task)
      await assert.rejects(controller.prepare(never()), (error: Error) =>
        error.message.startsWith(`cannot fetch image ${MISSING_IMAGE}`),
      )
      assert.ok(!(await subject.executor.leftovers()).includes(task.id))
    })
  })
}

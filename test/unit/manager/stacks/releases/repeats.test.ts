/** A seed that finishes once, and fails whenever a command repeats it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { FailureAction, RestartCondition } from '../../../../../proto/gen/objects.ts'
import { ProblemsRequest, type ProblemList } from '../../../../../proto/gen/status.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { isPaused } from '../../../../../src/manager/task-rules/update-status.ts'
import { ReleaseScene, toRollback, type ServiceSketch, type StackSketch } from '../../../../sim/release-scene.ts'

const stack = (seed: ServiceSketch = {}, web: ServiceSketch = {}): StackSketch => ({
  services: { seed: { lacksPolicy: true, ...seed }, web },
})

/** @param statuses the exit status of each run of the seed. The last one also applies to all later runs */
async function start(...statuses: readonly number[]): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  const endRun = (): void => {
    const exitCode = statuses[listRuns(scene).length - 1] ?? statuses.at(-1)!
    for (const { worker, taskId } of scene.running('shop_seed')) worker.containers.exit(taskId, { exitCode, error: '' })
    scene.cluster.clock.after(500, endRun)
  }
  endRun()
  return scene
}

async function withFinishedSeed(...laterStatuses: readonly number[]): Promise<ReleaseScene> {
  const scene = await start(0, ...laterStatuses)
  assert.equal((await scene.deploy(stack())).State, 'complete')
  return scene
}

const listRuns = (scene: ReleaseScene) => scene.starts.filter(({ service }) => service === 'shop_seed')

/** Counts after enough time for many restarts. */
async function countRuns(scene: ReleaseScene): Promise<number> {
  await scene.run(30_000)
  return listRuns(scene).length
}

async function act(scene: ReleaseScene, action: 'start' | 'restart' | 'stop', isDown = false): Promise<void> {
  await scene.ask(ControlService[`${action}Stack`], StackActionRequest.create({ stack: 'shop', isDown }))
  await scene.run(3_000)
}

async function succeed(scene: ReleaseScene, sketch: StackSketch, ...risks: readonly string[]): Promise<void> {
  const { State, Error } = await scene.deploy(await scene.accept(sketch, ...risks))
  assert.deepEqual([State, Error], ['complete', undefined])
}

async function downAndUp(scene: ReleaseScene): Promise<void> {
  await act(scene, 'stop', true)
  await succeed(scene, stack(), 'start-stopped')
}

const COMMANDS: Readonly<Record<string, (scene: ReleaseScene, round: number) => Promise<void>>> = {
  'a deployment without changes': (scene) => succeed(scene, stack()),
  'a release of another service': (scene, round) => succeed(scene, stack({}, { image: `app:${round}` })),
  'a start': (scene) => act(scene, 'start'),
  'a restart': (scene) => act(scene, 'restart'),
  'a deployment after down': downAndUp,
}

for (const [what, command] of Object.entries(COMMANDS))
  test(`${what} succeeds, and runs a failing seed once each time`, async () => {
    const scene = await withFinishedSeed(1)
    for (const round of [2, 3, 4]) {
      await command(scene, round)
      assert.equal(await countRuns(scene), round)
    }
    assert.equal(isPaused(scene.service('shop_seed')!), false)
  })

test('status names a failed repeat, but neither as an outage nor as the fault of the last release', async () => {
  const scene = await withFinishedSeed(1)
  await succeed(scene, stack({}, { image: 'app:2' }))
  await scene.run(5_000)
  const { problems } = await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())
  const ofServices = problems.filter(({ subject }) => subject?.type === 'service')
  assert.deepEqual(
    ofServices.map(({ kind, critical }) => [kind, critical]),
    [['job-failed', false]],
  )
  assert.doesNotMatch(ofServices[0]!.advice, /rollback/)
})

test('a rollback does not report a seed whose repeat has failed as a service that lacks tasks', async () => {
  const scene = await withFinishedSeed(1)
  await succeed(scene, stack({}, { image: 'app:2' }))
  await scene.run(5_000)
  assert.deepEqual((await scene.plan(toRollback(0))).Warnings, [])
})

test('docker start runs a failing seed once', async () => {
  const scene = await withFinishedSeed(1)
  const { worker, taskId } = listRuns(scene)[0]!
  await scene.cluster.drive(worker.worker!.replica(taskId)!.start())
  assert.equal(await countRuns(scene), 2)
})

test('a repeated run that loses its machine is restarted', async () => {
  const scene = await ReleaseScene.start()
  const slow = stack({ exits: 0, runsMs: 20_000 })
  await succeed(scene, slow)
  await scene.run(20_000)
  await act(scene, 'start')
  const { worker } = scene.running('shop_seed')[0]!
  worker.crash(true)
  await scene.cluster.drive(worker.start())
  assert.equal(await countRuns(scene), 3)
})

test('a repeated run that is killed is restarted', async () => {
  const scene = await withFinishedSeed(137, 1)
  await act(scene, 'start')
  assert.equal(await countRuns(scene), 3)
})

test('a seed whose repeat has failed stays ended when its node is removed', async () => {
  const scene = await withFinishedSeed(1)
  await act(scene, 'start')
  await scene.ask(ControlService.removeNode, { reference: listRuns(scene)[0]!.worker.nodeId, force: true })
  assert.equal(await countRuns(scene), 2)
})

test('a seed that fails in its first release runs once, and once more with each deployment', async () => {
  const scene = await start(1, 1, 0)
  for (const runs of [1, 2]) {
    assert.equal((await scene.deploy(stack())).State, 'failed')
    assert.equal(await countRuns(scene), runs)
  }
  await succeed(scene, stack())
  assert.equal(await countRuns(scene), 3)
})

test('a seed that is killed in its first release is restarted', async () => {
  const scene = await start(137, 0)
  await succeed(scene, stack())
  assert.equal(await countRuns(scene), 2)
})

test('a seed is retried while a database does not listen, and stays ended afterwards', async () => {
  const scene = await start(1)
  await scene.deploy(stack({}, { image: 'postgres:17' }))
  const retried = await countRuns(scene)
  assert.ok(retried > 3, `${retried} runs`)
  for (const { worker, taskId } of scene.running('shop_web')) worker.containers.listening.add(taskId)
  await scene.run(120_000)
  const ended = listRuns(scene).length
  await scene.run(120_000)
  assert.equal(listRuns(scene).length, ended)
})

test('a worker without a policy heals once a release has verified it', async () => {
  const scene = await ReleaseScene.start()
  await succeed(scene, stack())
  await scene.run(1_000)
  const { worker, taskId } = scene.running('shop_seed')[0]!
  worker.containers.exit(taskId, { exitCode: 1, error: '' })
  assert.equal(await countRuns(scene), 2)
})

test('restart: on-failure applies to a repeated run too', async () => {
  const scene = await withFinishedSeed(1, 1, 1, 0)
  await act(scene, 'start')
  assert.equal(await countRuns(scene), 2)
  await scene.deploy(
    stack({
      lacksPolicy: false,
      restart: { condition: RestartCondition.ON_FAILURE },
      update: { failureAction: FailureAction.CONTINUE },
    }),
  )
  assert.equal(await countRuns(scene), 5)
})

for (const isAfterDown of [false, true])
  test(`a changed seed fails its release with advice, and runs once${isAfterDown ? ', also after down' : ''}`, async () => {
    const scene = await withFinishedSeed(1)
    if (isAfterDown) await act(scene, 'stop', true)
    const risks = isAfterDown ? ['start-stopped'] : []
    const { Cause, Notes } = await scene.deploy(await scene.accept(stack({ image: 'app:2' }), ...risks))
    assert.equal(Cause?.Code, 'task-failed')
    assert.match(Notes.join(), /if shop_seed is a setup.* profiles.* restart: "no"/)
    assert.equal(await countRuns(scene), 2)

    assert.equal((await scene.deploy(stack({ image: 'app:2' }))).Cause?.Code, 'task-failed')
    assert.equal(await countRuns(scene), 3)
    await succeed(scene, stack())
  })

test('a failing seed fails the release of a service that waits for its health', async () => {
  const scene = await start(0, 1)
  await scene.deploy(stack({ hasCheck: true }))
  const { Cause } = await scene.deploy(stack({ hasCheck: true }, { image: 'app:2', needs: { seed: 'HEALTHY' } }))
  assert.deepEqual([Cause?.Code, await countRuns(scene)], ['dependency-failed', 2])
})

test('the new version of a worker heals again, although a command has repeated the old one', async () => {
  const scene = await ReleaseScene.start()
  const exit = async (exitCode: number): Promise<void> => {
    for (const { worker, taskId } of scene.running('shop_seed')) worker.containers.exit(taskId, { exitCode, error: '' })
    await scene.run(5_000)
  }
  await succeed(scene, stack())
  await exit(0)
  await act(scene, 'start')
  await succeed(scene, stack({ image: 'app:2' }))
  await exit(1)
  assert.equal(scene.running('shop_seed').length, 1)
})

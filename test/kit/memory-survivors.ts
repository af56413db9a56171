/**
 * Who survives when a node's memory runs out, on a real kernel. These cases need only the engine, because a cluster
 * needs a faster machine than an emulated one.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createReadStream, mkdirSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { totalmem } from 'node:os'
import { after, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { createContainerEngine, type ContainerEngine, type TaskExtras } from '../../src/engine/index.ts'
import { createNetworkPlane } from '../../src/overlay/index.ts'
import { DeviceCatalog } from '../../src/runtime/cdi/index.ts'
import { createImages } from '../../src/runtime/image/index.ts'
import { Volumes } from '../../src/runtime/volume/index.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { Faults } from '../../src/shared/base/faults.ts'
import { createLogger } from '../../src/shared/base/logger.ts'
import { eventually } from './cluster.ts'
import { BURST, holding, leaking, SETTLE_MS, UNTIL_TRIGGERED } from './memory-users.ts'

const MIB = 2 ** 20

/** Starts an engine with the image `busybox`, until the tests of the file end. Run it in test/kit/own-machine.sh. */
export async function startSmallEngine(mebibytes: number): Promise<ContainerEngine> {
  // In the virtual machine, this directory has a file system that can hold layers, and two files may run in turn.
  mkdirSync('/var/lib/essaim', { recursive: true })
  const dataRoot = mkdtempSync('/var/lib/essaim/memory-')
  const execRoot = mkdtempSync('/run/essaim-')
  const clock = systemClock()
  const logger = createLogger({ level: 'error' })
  const basics = { dataRoot, execRoot, clock, logger, faults: new Faults({ clock, logger }) }
  const { images, snapshots } = createImages({ ...basics, usersOf: () => [] })
  const volumes = new Volumes(basics)
  const plane = createNetworkPlane({ ...basics, execRoot: `${execRoot}/net`, stateDir: `${dataRoot}/network` })
  const reservedMemoryBytes = totalmem() - mebibytes * MIB
  const devices = new DeviceCatalog([])
  const engine = createContainerEngine({ ...basics, images, snapshots, volumes, plane, devices, reservedMemoryBytes })
  const parts = [images, volumes, plane, engine]
  for (const part of parts) await part.start()
  after(async () => {
    for (const { Id } of await engine.list({ all: false, size: false, filters: new Map() }))
      await engine.kill(Id, 'SIGKILL')
    for (const part of parts.toReversed()) await part.stop()
    // The next file in the same virtual machine would take it for another daemon's.
    execFileSync('ip', ['link', 'delete', 'docker0'])
  })
  // Without `sh` and `sleep`, a burst would not pause.
  for (const name of ['sh', 'sleep']) symlinkSync('busybox', `${dataRoot}/${name}`)
  const files = ['-C', '/bin', 'busybox', '-C', dataRoot, 'sh', 'sleep']
  execFileSync('tar', ['-cf', `${dataRoot}/image.tar`, '--transform=s,^,bin/,S', ...files])
  await images.import(createReadStream(`${dataRoot}/image.tar`), { reference: 'busybox:latest' })
  engine.allowMemoryKills(true)
  return engine
}

/** Starts a container with this name, as the task of a service with this name. Returns its id. */
export async function startTask(
  engine: ContainerEngine,
  name: string,
  script: string,
  extras: Partial<TaskExtras> = {},
): Promise<string> {
  const { id } = await engine.create({
    name,
    request: { Image: 'busybox', Cmd: ['busybox', 'sh', '-c', script], HostConfig: { NetworkMode: 'host' } },
    task: { taskId: name, serviceId: name, stack: name, addresses: new Map(), ...extras },
  })
  await engine.startContainer(id)
  return id
}

/** Declares the cases, for an engine with 400 MiB of memory and swap together. The last one kills the database. */
export function testWhoSurvives(engine: ContainerEngine): void {
  const stateOf = async (name: string) => (await engine.inspectBriefly(name)).State
  const trigger = async (name: string): Promise<void> => writeFileSync(`/proc/${(await stateOf(name)).Pid}/root/go`, '')
  const scoreOf = async (name: string) =>
    readFileSync(`/proc/${(await stateOf(name)).Pid}/oom_score_adj`, 'utf8').trim()
  const findKill = (name: string) => engine.listStrains().find(({ kind, taskId }) => kind === 'kill' && taskId === name)
  const untilEnded = async (name: string): Promise<string> => {
    await eventually(`the end of ${name}`, async () => !(await stateOf(name)).Running)
    assert.equal(findKill('database'), undefined)
    return (await stateOf(name)).Error
  }

  test('a new task that fills the node between two checks ends as one that does not fit', async () => {
    await startTask(engine, 'sudden', `${UNTIL_TRIGGERED}; exec busybox dd if=/dev/zero of=/dev/null bs=600M`)
    const { Pid } = await stateOf('sudden')
    // The engine runs on this thread, so it cannot check the memory until the kernel has killed the task.
    const triggerAndWait = `echo >/proc/${Pid}/root/go; while [ -e /proc/${Pid} ]; do sleep 0.05; done`
    execFileSync('sh', ['-c', triggerAndWait], { timeout: 60_000 })
    assert.match(await untilEnded('sudden'), /while it was starting/)
    const { memoryKill } = await engine.inspectBriefly('sudden')
    assert.equal(memoryKill?.reason, 'arrived')
    assert.ok(memoryKill.usedBytes > 200 * MIB, 'the scheduler must learn how large it has become')
  })

  test('a burst in a child process costs only that process, after the preview', async () => {
    await startTask(engine, 'database', holding(220))
    await startTask(engine, 'preview', holding(10), { confinement: 'preview' })
    await startTask(engine, 'server', `${UNTIL_TRIGGERED}; ${BURST}; exec sleep 6000`)
    await startTask(engine, 'single', `${UNTIL_TRIGGERED}; exec ${BURST}`)
    await startTask(engine, 'workers', leaking(0.3))
    await delay(SETTLE_MS)
    await trigger('server')
    assert.match(await untilEnded('preview'), /builds and previews go first/)
    const { culprit, amount = 0 } = await eventually('the kill', async () => findKill('server'))
    assert.deepEqual([culprit, amount > 80 * MIB], ['busybox', true])
    await eventually('the normal score', async () => (await scoreOf('server')) === '0')
    assert.deepEqual([(await stateOf('server')).Running, await scoreOf('database')], [true, '0'])
    assert.ok(Number((await engine.measure()).taskMemory.get('server')?.peakMemoryBytes) < 20 * MIB)
  })

  test('a burst in the main process ends the task, whose error names its growth', async () => {
    await trigger('single')
    assert.match(await untilEnded('single'), /^killed, .* after the service had grown by \d+ MiB/)
  })

  test('a task that leaks many small workers is killed as a whole', async () => {
    await trigger('workers')
    assert.match(await untilEnded('workers'), /after the service had grown/)
  })

  test('a new task that does not fit is killed', async () => {
    await startTask(engine, 'new', `exec ${BURST}`)
    assert.match(await untilEnded('new'), /while it was starting/)
  })

  test('a task of a lost node that does not fit is killed, however fast it allocates', async () => {
    const memory = { expectedBytes: 200 * MIB, normalBytes: 0 }
    await startTask(engine, 'lost', 'exec busybox dd if=/dev/zero of=/dev/null bs=200M', { memory })
    assert.match(await untilEnded('lost'), /while it was starting/)
  })

  test('with kills turned off, the kernel kills the largest process, as with Docker', async () => {
    engine.allowMemoryKills(false)
    await startTask(engine, 'greedy', `exec ${BURST}`)
    assert.equal((await eventually("the kernel's kill", async () => findKill('database'))).amount, 0)
  })
}

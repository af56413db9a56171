/**
 * Runs the compliance suite on the real executor: engine, images, data plane, conmon and crun. It needs its own network
 * and mount namespaces.
 */
import { createReadStream, existsSync, rmdirSync } from 'node:fs'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { Faults } from '../../../src/shared/base/faults.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createContainerEngine, type ContainerEngine } from '../../../src/engine/index.ts'
import { createNetworkPlane } from '../../../src/overlay/index.ts'
import { DeviceCatalog } from '../../../src/runtime/cdi/index.ts'
import { createImages } from '../../../src/runtime/image/index.ts'
import { Volumes } from '../../../src/runtime/volume/index.ts'
import { DependencyStore } from '../../../src/worker/dependencies/index.ts'
import { containerExecutor } from '../../../src/worker/executor/container-executor.ts'
import { AssignmentSet } from '../../../src/worker/state/assignment-set.ts'
import { busyboxArchive, createScratchArea } from '../runtime/images-fixture.ts'
import { executorCompliance, type ExecutorUnderTest } from '../../compliance/executor/suite.ts'

const CGROUP_PARENT = '/essaim-executor-compliance'

executorCompliance('containers', async (): Promise<ExecutorUnderTest> => {
  const place = createScratchArea()
  const clock = systemClock()
  const logger = silentLogger
  const faults = new Faults({ clock, logger })
  const dataRoot = await mkdtemp(join(place.directory, 'data-'))
  const execRoot = await mkdtemp('/run/essaim-xc-')
  const made: { engine?: ContainerEngine } = {}
  const { images, snapshots } = createImages({
    dataRoot,
    clock,
    logger,
    faults,
    usersOf: (imageId) => made.engine?.imageUsers(imageId) ?? [],
  })
  const volumes = new Volumes({ dataRoot, clock, logger, faults })
  const plane = createNetworkPlane({
    execRoot: join(execRoot, 'net'),
    stateDir: join(dataRoot, 'network'),
    clock,
    logger,
    faults,
  })
  await images.start()
  await volumes.start()
  await plane.start()
  const engine = createContainerEngine({
    devices: new DeviceCatalog([]),
    dataRoot,
    execRoot,
    images,
    snapshots,
    volumes,
    plane,
    clock,
    logger,
    faults,
    cgroupParent: CGROUP_PARENT,
  })
  made.engine = engine
  await engine.start()
  await images.import(createReadStream(busyboxArchive(place, 'compliance')), { reference: 'busybox:latest' })
  const executor = containerExecutor({ engine, images, logger })({
    clock: systemClock(),
    dependencies: new DependencyStore(),
    node: () => ({ id: 'node1', hostname: 'host1', os: 'linux', architecture: 'x86_64' }),
    assigned: () => new AssignmentSet().items,
    networkSettled: () => Promise.resolve(),
  })
  return {
    executor,
    image: 'busybox:latest',
    healthChecks: true,
    async close() {
      for (const taskId of await executor.leftovers()) await executor.removeLeftover(taskId)
      await engine.stop()
      await plane.stop()
      await volumes.stop()
      await images.stop()
      await place.leave()
      await rm(execRoot, { recursive: true, force: true })
      await removeCgroups()
    },
  }
})

/** Removes the test's cgroup in each hierarchy. The cgroups must be empty. */
async function removeCgroups(): Promise<void> {
  for (const line of (await readFile('/proc/self/mounts', 'utf8')).split('\n')) {
    const [, path = '', type = ''] = line.split(' ')
    if (!type.startsWith('cgroup')) continue
    for (const name of [join(CGROUP_PARENT, 'conmon'), CGROUP_PARENT])
      if (existsSync(join(path, name))) rmdirSync(join(path, name))
  }
}

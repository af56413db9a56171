/**
 * Evictions and the cgroups of stacks with cgroup v2 and swap: `npm run test:vm -- test/vm/memory-swap.test.ts`.
 * It runs only the engine, because a cluster needs a faster machine than an emulated one.
 */
import assert from 'node:assert/strict'
import { execSync } from 'node:child_process'
import { createReadStream, readFileSync } from 'node:fs'
import { totalmem } from 'node:os'
import { after, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { createContainerEngine, type TaskExtras } from '../../src/engine/index.ts'
import { createNetworkPlane } from '../../src/overlay/index.ts'
import { DeviceCatalog } from '../../src/runtime/cdi/index.ts'
import { createImages } from '../../src/runtime/image/index.ts'
import { Volumes } from '../../src/runtime/volume/index.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { createLogger } from '../../src/shared/base/logger.ts'

assert.match(readFileSync('/proc/cmdline', 'utf8'), / checkout=/, 'this is not the virtual machine of main.ts')
execSync('modprobe zram && echo 100M >/sys/block/zram0/disksize && mkswap /dev/zram0 && swapon /dev/zram0')
execSync('tar -cf /tmp/image.tar -C /bin busybox')

const MIB = 2 ** 20
const basics = {
  dataRoot: '/var/lib/essaim',
  execRoot: '/run/essaim',
  clock: systemClock(),
  logger: createLogger({ level: 'warn' }),
}
const { images, snapshots } = createImages({ ...basics, usersOf: () => [] })
const volumes = new Volumes(basics)
const plane = createNetworkPlane({ ...basics, execRoot: '/run/essaim/net', stateDir: '/var/lib/essaim/network' })
const engine = createContainerEngine({
  ...basics,
  images,
  snapshots,
  volumes,
  plane,
  devices: new DeviceCatalog([]),
  reservedMemoryBytes: totalmem() - 200 * MIB,
})
const parts = [images, volumes, plane, engine]
for (const part of parts) await part.start()
await images.import(createReadStream('/tmp/image.tar'), { reference: 'busybox:latest' })
engine.allowEvictions(true)
after(async () => {
  for (const part of parts.toReversed()) await part.stop()
})

const read = (file: string): string => readFileSync(`/sys/fs/cgroup/essaim/${file}`, 'utf8').trim()
const holding = (mebibytes: number): string => `/busybox dd if=/dev/zero bs=${mebibytes}M count=1 | /busybox sleep 6000`

async function startTask(name: string, script: string, confinement?: TaskExtras['confinement']): Promise<string> {
  const { id } = await engine.create({
    request: { Image: 'busybox', Cmd: ['/busybox', 'sh', '-c', script], HostConfig: { NetworkMode: 'host' } },
    task: { taskId: name, serviceId: name, stack: name, addresses: new Map(), confinement },
  })
  await engine.startContainer(id)
  return id
}

test('a leak is evicted when memory and swap are both full, and a larger process survives', async ({ signal }) => {
  const steady = await startTask('steady', holding(120))
  await delay(30_000)
  const leak = await startTask('leak', `while :; do ${holding(6)} & /busybox sleep 1; done`, 'stack')
  await engine.wait(leak, 'not-running', signal)
  const { eviction } = await engine.inspectBriefly(leak)
  assert.ok(eviction && eviction.usedBytes > 150 * MIB, JSON.stringify(eviction))
  assert.match(read(`${steady}/memory.events`), /^oom_kill 0$/m)

  assert.ok(Number(read(`${steady}/memory.swap.current`)) > 10 * MIB)
  const { taskMemory } = await engine.measure()
  assert.equal(Math.round(Number(taskMemory.get('steady')?.memoryBytes) / MIB / 10), 12)
  assert.equal(taskMemory.get('leak')?.memoryBytes, 0)
})

test('previews have a low CPU weight and half of the process ids', async () => {
  await startTask('branch', '/busybox sleep 6000', 'preview')
  assert.equal(read('previews/cpu.weight'), '10')
  assert.equal(Number(read('previews/pids.max')), Math.ceil(Number(read('pids.max')) / 2))
})

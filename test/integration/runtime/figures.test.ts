/** The figures of memory, process ids and disks, compared with a known load and with the system's own programs. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { totalmem } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { systemClock } from '../../../src/base/clock.ts'
import { createLogger } from '../../../src/base/logger.ts'
import { diskSpace } from '../../../src/daemon/disk/watch.ts'
import { readMachine } from '../../../src/history/metrics/machine.ts'
import { adoptLeftControllers, Cgroups, machineMemory, readMemoryUse } from '../../../src/runtime/container/index.ts'

const MIB = 2 ** 20
adoptLeftControllers(createLogger({ level: 'warn' }))
const cgroups = Cgroups.read()
const sh = (script: string): string => execFileSync('sh', ['-ec', script], { encoding: 'utf8' }).trim()

function temporaryFolder(t: TestContext, parent: string): string {
  const folder = mkdtempSync(join(parent, 'figures-'))
  t.after(() => rmSync(folder, { recursive: true }))
  return folder
}

/** Creates a cgroup for memory and process ids, and returns its name. */
function createCgroup(t: TestContext): string {
  const name = `figures-${process.pid}`
  if (cgroups.version === 2) cgroups.write('memory', '/', 'cgroup.subtree_control', '+memory +pids')
  for (const controller of ['memory', 'pids']) mkdirSync(cgroups.path(controller, name)!, { recursive: true })
  t.after(() => cgroups.remove(name, systemClock()))
  return name
}

test('the memory of a cgroup includes its tmpfs, but no files that it has read, however often', (t) => {
  const cgroup = createCgroup(t)
  const [onDisk, inMemory] = [temporaryFolder(t, '/var/tmp'), temporaryFolder(t, '/dev/shm')]
  sh(`echo $$ >${cgroups.path('memory', cgroup)!}/cgroup.procs
    dd if=/dev/zero of=${inMemory}/file bs=1M count=16 status=none
    dd if=/dev/zero of=${onDisk}/file bs=1M count=64 conv=fsync status=none
    for _ in 1 2 3; do cat ${onDisk}/file >/dev/null; done`)
  assert.match(cgroups.read('memory', cgroup, 'memory.stat')!, /^(in)?active_file \d{8}/m)
  const mib = readMemoryUse(cgroups, cgroup) / MIB
  assert.ok(mib >= 15 && mib < 24, `${mib} MiB`)
})

test('a machine that is a container has the memory and the process ids of its root cgroup', (t) => {
  const root = createCgroup(t)
  cgroups.write('memory', root, cgroups.version === 2 ? 'memory.max' : 'memory.limit_in_bytes', String(512 * MIB))
  cgroups.write('pids', root, 'pids.max', '1000')
  if (cgroups.version === 2) cgroups.write('pids', root, 'cgroup.subtree_control', '+pids')
  // Inside a cgroup namespace, this cgroup would be at the mount points.
  const mounts = readFileSync('/proc/self/mountinfo', 'utf8').replaceAll(/ (\/sys\/fs\/cgroup\S*)/g, ` $1/${root}`)
  const inside = Cgroups.read(mounts)
  assert.equal(machineMemory(inside), 512 * MIB)
  inside.reserveProcessIds('containers')
  assert.equal(inside.read('pids', 'containers', 'pids.max'), '900\n')
})

test("the machine's memory is that of free", () => {
  const [, total = 0, , , , , available = 0] = sh('free --bytes | grep ^Mem').split(/ +/).map(Number)
  assert.equal(totalmem(), total)
  // Other programs run meanwhile.
  assert.ok(Math.abs(readMachine().memoryBytes - (total - available)) < total / 10)
})

test('the space of a disk with a reserve for root is that of df', async (t) => {
  const folder = temporaryFolder(t, '/var/tmp')
  sh(`cd ${folder}; truncate -s 64M image; mkfs.ext4 -q -m 20 image; mkdir disk; mount -o loop image disk`)
  try {
    sh(`dd if=/dev/zero of=${folder}/disk/file bs=1M count=4 conv=fsync status=none`)
    const { totalBytes, freeBytes } = await diskSpace(`${folder}/disk`)
    const used = totalBytes - freeBytes
    const shown = sh(`df --block-size 1 --output=used,avail,pcent ${folder}/disk | tail -1`).split(/ +/)
    assert.deepEqual([`${used}`, `${freeBytes}`, `${Math.ceil((100 * used) / totalBytes)}%`], shown)
  } finally {
    sh(`umount ${folder}/disk`)
  }
})

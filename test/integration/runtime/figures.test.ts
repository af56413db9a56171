/**
 * The figures of memory, process ids, disks and networks, compared with a known load and with the system's own
 * programs. ESSAIM_TEST_SEED chooses the load. test/long/figures.test.ts follows such figures to the places that show
 * them.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { totalmem } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import * as fc from 'fast-check'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { createLogger } from '../../../src/shared/base/logger.ts'
import { diskSpace } from '../../../src/shared/base/disk-reserve.ts'
import { readMachine } from '../../../src/monitoring/history/metrics/machine.ts'
import {
  adoptLeftControllers,
  Cgroups,
  machineMemory,
  readCounters,
  readMemoryUse,
} from '../../../src/runtime/container/index.ts'
import { COUNT_DISKS } from '../../kit/disk-counters.ts'

const MIB = 2 ** 20
const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 1)
/** In MiB. */
const [SMALL = 0, LARGE = 0] = (await fc.sample(fc.nat(7), { seed: SEED, numRuns: 2 })).map(
  (more, at) => 8 + 16 * at + more,
)
const CONTROLLERS = ['memory', 'pids', 'cpuacct', 'blkio']
adoptLeftControllers(createLogger({ level: 'warn' }))
const cgroups = Cgroups.read()
const sh = (script: string): string => execFileSync('sh', ['-ec', script], { encoding: 'utf8' }).trim()

function temporaryDirectory(t: TestContext, parent: string): string {
  const directory = mkdtempSync(join(parent, 'figures-'))
  t.after(() => rmSync(directory, { recursive: true }))
  return directory
}

/** Creates a cgroup, and returns its name. */
function createCgroup(t: TestContext): string {
  const name = `figures-${process.pid}`
  if (cgroups.version === 2) cgroups.write('memory', '/', 'cgroup.subtree_control', '+memory +pids +io')
  for (const controller of CONTROLLERS) mkdirSync(cgroups.path(controller, name)!, { recursive: true })
  t.after(() => cgroups.remove(name, systemClock()))
  return name
}

test('the memory of a cgroup includes its tmpfs, but no files that it has read, however often', (t) => {
  const cgroup = createCgroup(t)
  const onDisk = temporaryDirectory(t, '/var/tmp')
  const inMemory = temporaryDirectory(t, '/dev/shm')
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
  const directory = temporaryDirectory(t, '/var/tmp')
  sh(`cd ${directory}; truncate -s 64M image; mkfs.ext4 -q -m 20 image; mkdir disk; mount -o loop image disk`)
  try {
    sh(`dd if=/dev/zero of=${directory}/disk/file bs=1M count=4 conv=fsync status=none`)
    const { totalBytes, freeBytes } = await diskSpace(`${directory}/disk`)
    const used = totalBytes - freeBytes
    const shown = sh(`df --block-size 1 --output=used,avail,pcent ${directory}/disk | tail -1`).split(/ +/)
    assert.deepEqual([`${used}`, `${freeBytes}`, `${Math.ceil((100 * used) / totalBytes)}%`], shown)
  } finally {
    sh(`umount ${directory}/disk`)
  }
})

function assertMib(bytes: number | undefined, mib: number): void {
  assert.ok(bytes !== undefined && bytes >= mib * MIB && bytes < (mib + 3) * MIB, `${bytes} bytes for ${mib} MiB`)
}

test(`the I/O of a cgroup counts once, also through a device on another device (seed ${SEED})`, (t) => {
  const cgroup = createCgroup(t)
  const directory = temporaryDirectory(t, '/var/tmp')
  const device = sh(`truncate -s 64M ${directory}/image; losetup --find --show --direct-io=on ${directory}/image`)
  t.after(() => sh(`losetup --detach ${device}`))
  const before = readMachine()
  sh(`${COUNT_DISKS}
    echo $$ >${cgroups.path('blkio', cgroup)!}/cgroup.procs
    dd if=/dev/zero of=${device} bs=1M count=${LARGE} oflag=direct status=none
    dd if=${device} of=/dev/null bs=1M count=${SMALL} iflag=direct status=none`)
  const counters = readCounters(cgroups, cgroup, undefined)
  const after = readMachine()
  assertMib(counters?.writtenBytes, LARGE)
  assertMib(counters?.readBytes, SMALL)
  assert.ok(
    after.writtenBytes - before.writtenBytes >= LARGE * MIB && after.readBytes - before.readBytes >= SMALL * MIB,
  )
})

test(`the traffic of a container and of the machine is what ip counts, and a bridge adds nothing (seed ${SEED})`, (t) => {
  const cgroup = createCgroup(t)
  t.after(() => sh('ip link delete eth0; ip link delete br0; ip netns delete figures'))
  sh(`ip netns add figures; ip link add br0 up type bridge; ip link add eth0 master br0 up type veth peer eth1 netns figures
    ip address add 198.18.9.1/24 dev br0; ip -n figures address add 198.18.9.2/24 dev eth1; ip -n figures link set eth1 up`)
  const inside = spawn('ip', [
    'netns',
    'exec',
    'figures',
    'socat',
    '-t60',
    'TCP-LISTEN:80,fork',
    `SYSTEM:cat >/dev/null; head -c ${SMALL}M /dev/zero`,
  ])
  t.after(() => inside.kill())
  sh(`head -c ${LARGE}M /dev/zero | socat -t 60 - TCP:198.18.9.2:80,retry=300,interval=0.1 >/dev/null`)
  const container = readCounters(cgroups, cgroup, inside.pid)
  const machine = readMachine()
  const [{ stats64 }] = JSON.parse(sh('ip -s -j link show eth0')) as [
    { stats64: Record<'rx' | 'tx', { bytes: number }> },
  ]
  for (const bytes of [container?.receivedBytes, machine.sentBytes, stats64.tx.bytes]) assertMib(bytes, LARGE)
  for (const bytes of [container?.sentBytes, machine.receivedBytes, stats64.rx.bytes]) assertMib(bytes, SMALL)
  // Neighbour discovery goes on meanwhile.
  assert.ok(stats64.tx.bytes - machine.sentBytes < 10_000 && stats64.rx.bytes - machine.receivedBytes < 10_000)
})

import assert from 'node:assert/strict'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { Cgroups, controllersToMount } from '../../../../src/runtime/container/index.ts'

// A directory with the files of cgroup version 2. The tests check which of them are read and written.
const root = mkdtempSync('/tmp/essaim-cgroup2-')
after(() => rmSync(root, { recursive: true, force: true }))
const CONTROLLERS = 'cpuset cpu io memory hugetlb pids rdma misc'
writeFileSync(join(root, 'cgroup.controllers'), `${CONTROLLERS}\n`)
const mountinfo = `24 30 0:22 / /proc rw - proc proc rw\n35 25 0:30 / ${root} rw,nosuid,nodev,noexec,relatime shared:9 - cgroup2 cgroup2 rw,nsdelegate,memory_recursiveprot\n`
const cgroups = Cgroups.read(mountinfo)
const box = join(root, 'essaim/box')
mkdirSync(box, { recursive: true })

test('a pure version 2 system is detected by its single mount', () => {
  assert.equal(cgroups.version, 2)
  assert.deepEqual([...cgroups.features().controllers], CONTROLLERS.split(' '))
  assert.equal(cgroups.path('memory', '/essaim/box'), box)
})

test('weights are offered when the kernel has them', () => {
  assert.equal(cgroups.features().blkioWeight, false)
  writeFileSync(join(root, 'essaim/io.weight'), 'default 100\n')
  assert.equal(cgroups.features().blkioWeight, true)
})

test('freezing is asked for in cgroup.freeze and is done when cgroup.events reports it', () => {
  writeFileSync(join(box, 'cgroup.events'), 'populated 1\nfrozen 0\n')
  cgroups.freeze('/essaim/box', true)
  assert.equal(readFileSync(join(box, 'cgroup.freeze'), 'utf8'), '1')
  assert.deepEqual([cgroups.freezing('/essaim/box'), cgroups.isFrozen('/essaim/box')], ['partly', true])
  writeFileSync(join(box, 'cgroup.events'), 'populated 1\nfrozen 1\n')
  assert.equal(cgroups.freezing('/essaim/box'), 'whole')
  cgroups.freeze('/essaim/box', false)
  writeFileSync(join(box, 'cgroup.events'), 'populated 1\nfrozen 0\n')
  assert.equal(cgroups.isFrozen('/essaim/box'), false)
})

test('freezing needs no controller', () => {
  const bare = mkdtempSync('/tmp/essaim-cgroup2-')
  try {
    mkdirSync(join(bare, 'box'))
    Cgroups.read(`35 25 0:30 / ${bare} rw - cgroup2 cgroup2 rw`).freeze('/box', true)
    assert.equal(readFileSync(join(bare, 'box/cgroup.freeze'), 'utf8'), '1')
  } finally {
    rmSync(bare, { recursive: true, force: true })
  }
})

test('a tenth of the process ids stays with the host', () => {
  cgroups.reserveProcessIds('/essaim', 32768)
  assert.equal(readFileSync(join(root, 'essaim/pids.max'), 'utf8'), '29491')
})

test('conmon leaves the service of the daemon, also where there is a cpuset controller', () => {
  assert.deepEqual(cgroups.prepareOutside('/essaim/conmon', '0::/system.slice/essaimd.service\n'), [
    {
      inside: join(root, 'system.slice/essaimd.service/cgroup.procs'),
      outside: join(root, 'essaim/conmon/cgroup.procs'),
    },
  ])
  assert.ok(existsSync(join(root, 'essaim/conmon')))
  assert.deepEqual(cgroups.prepareOutside('/essaim/conmon', '0::/\n'), [])
})

test('processes are those of the cgroup and of all below it', () => {
  mkdirSync(join(box, 'inner'))
  writeFileSync(join(box, 'cgroup.procs'), '11\n12\n')
  writeFileSync(join(box, 'inner/cgroup.procs'), '13\n')
  assert.deepEqual(cgroups.processes('/essaim/box'), [11, 12, 13])
})

const hybrid = ['memory', 'cpu,cpuacct', 'name=systemd']
  .map(
    (options, index) => `${40 + index} 25 0:${40 + index} / /sys/fs/cgroup/${index} rw - cgroup cgroup rw,${options}\n`,
  )
  .join('')
const own = '5:cpu,cpuacct:/\n4:memory:/\n1:name=systemd:/\n0::/\n'
for (const [sentence, mounts, unified, groups, expected] of [
  ['version 2 alone needs no mount', mountinfo, CONTROLLERS.split(' '), '0::/\n', []],
  ['a hybrid machine that has everything needs no mount', hybrid, [], own, []],
  ['what version 2 still holds is to be mounted', hybrid, ['hugetlb'], own, ['hugetlb']],
  [
    'a hierarchy that another mount namespace made is to be mounted here too',
    hybrid,
    [],
    `11:hugetlb:/\n${own}`,
    ['hugetlb'],
  ],
] as const) {
  test(sentence, () => assert.deepEqual(controllersToMount(mounts, unified, groups), expected))
}

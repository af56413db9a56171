import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ALL_CAPABILITIES, buildSpec, specJson, type SpecInput } from '../../../../src/runtime/spec/index.ts'
import { INPUT, MACHINE } from './spec-input.ts'

test('a plain container has the default capabilities, a seccomp filter and masked paths', () => {
  const { spec, warnings } = buildSpec(INPUT, MACHINE)
  assert.equal(spec.process.capabilities?.effective?.length, 14)
  assert.equal(spec.linux.seccomp?.defaultAction, 'SCMP_ACT_ERRNO')
  assert.ok(spec.linux.maskedPaths?.includes('/proc/kcore'))
  assert.ok(spec.linux.readonlyPaths?.includes('/proc/sys'))
  assert.deepEqual(warnings, [])
})

test('a privileged container has everything, and nothing is hidden', () => {
  const { spec } = buildSpec({ ...INPUT, privileged: true, seccomp: 'unconfined' }, MACHINE)
  assert.equal(spec.process.capabilities?.effective?.length, ALL_CAPABILITIES.length)
  assert.equal(spec.linux.seccomp, undefined)
  assert.deepEqual(spec.linux.maskedPaths, [])
  assert.deepEqual(spec.linux.resources.devices, [{ allow: true, access: 'rwm' }])
  assert.ok(!spec.mounts.find((mount) => mount.destination === '/sys')?.options.includes('ro'))
})

test('another user starts without capabilities in effect', () => {
  const { spec } = buildSpec({ ...INPUT, user: { uid: 5, gid: 5, additionalGids: [7], home: '/' } }, MACHINE)
  assert.equal(spec.process.capabilities?.effective, undefined)
  assert.equal(spec.process.capabilities?.bounding.length, 14)
  assert.deepEqual(spec.process.user, { uid: 5, gid: 5, additionalGids: [7] })
})

test('the spec contains the requested settings', () => {
  const { spec } = buildSpec(
    {
      ...INPUT,
      domainname: 'example',
      terminal: true,
      consoleSize: [24, 80],
      annotations: { a: 'b' },
      readOnlyRoot: true,
      noNewPrivileges: true,
      oomScoreAdj: -5,
      sysctls: { 'net.core.somaxconn': '1' },
      maskedPaths: ['/x'],
      readonlyPaths: ['/y'],
      mounts: { ...INPUT.mounts, shmBytes: 1000 },
    },
    MACHINE,
  )
  assert.equal(spec.domainname, 'example')
  assert.deepEqual(spec.process.consoleSize, { height: 24, width: 80 })
  assert.deepEqual(spec.annotations, { a: 'b' })
  assert.equal(spec.root.readonly, true)
  assert.equal(spec.process.noNewPrivileges, true)
  assert.equal(spec.process.oomScoreAdj, -5)
  assert.deepEqual(spec.linux.sysctl, { 'net.core.somaxconn': '1' })
  assert.deepEqual([spec.linux.maskedPaths, spec.linux.readonlyPaths], [['/x'], ['/y']])
  assert.ok(spec.mounts.find((mount) => mount.destination === '/dev/shm')?.options.includes('size=1000'))
})

test('a daemon that may not lower OOM scores reports it', () => {
  const { spec, warnings } = buildSpec({ ...INPUT, oomScoreAdj: -5 }, { ...MACHINE, lowerOomScore: false })
  assert.equal(spec.process.oomScoreAdj, 0)
  assert.equal(warnings.length, 1)
})

test('without a UTS namespace of its own there is no hostname to set', () => {
  const { spec } = buildSpec({ ...INPUT, namespaces: [{ type: 'mount' }] }, MACHINE)
  assert.equal(spec.hostname, undefined)
})

test('mounts are sorted parents first, and replace defaults with the same target', () => {
  const mounts = [
    { kind: 'bind' as const, source: '/b', destination: '/a/b', readOnly: true },
    { kind: 'bind' as const, source: '/a', destination: '/a', readOnly: false, propagation: 'rslave' },
    { kind: 'tmpfs' as const, source: '', destination: '/dev/shm', readOnly: false, options: ['exec', 'size=1m'] },
  ]
  const { spec } = buildSpec({ ...INPUT, mounts: { ...INPUT.mounts, mounts } }, MACHINE)
  const own = spec.mounts.map((mount) => mount.destination)
  assert.ok(own.indexOf('/a') < own.indexOf('/a/b'))
  assert.equal(own.filter((each) => each === '/dev/shm').length, 1)
  assert.deepEqual(spec.mounts.find((mount) => mount.destination === '/dev/shm')?.options, [
    'nosuid',
    'nodev',
    'exec',
    'size=1m',
  ])
  assert.deepEqual(spec.mounts.find((mount) => mount.destination === '/a')?.options, ['rbind', 'rw', 'rslave'])
  assert.deepEqual(spec.mounts.find((mount) => mount.destination === '/a/b')?.options, ['rbind', 'rro', 'rprivate'])
  assert.equal(spec.linux.rootfsPropagation, 'slave')
})

test("an unlimited rlimit is written as the kernel's own number", () => {
  const { spec } = buildSpec({ ...INPUT, ulimits: [{ Name: 'nofile', Soft: 1024, Hard: -1 }] }, MACHINE)
  assert.match(specJson(spec), /"type":"RLIMIT_NOFILE","soft":1024,"hard":18446744073709551615/)
})

test('AppArmor confines containers by its default profile, unless they are privileged or name another', () => {
  const profile = (input: Partial<SpecInput>, apparmor = true): string | undefined =>
    buildSpec({ ...INPUT, ...input }, { ...MACHINE, apparmor }).spec.process.apparmorProfile
  assert.equal(profile({}), 'docker-default')
  assert.equal(profile({ privileged: true }), 'unconfined')
  assert.equal(profile({ privileged: true, apparmor: 'mine' }), 'mine')
  assert.equal(profile({ apparmor: 'mine' }, false), undefined)
})

test('32-bit programs may use socketcall only where AppArmor checks the address family', () => {
  const action = (input: Partial<SpecInput>, apparmorChecksSockets: boolean): string | undefined => {
    const { spec } = buildSpec(
      { ...INPUT, foreignPrograms: true, ...input },
      { ...MACHINE, apparmor: true, apparmorChecksSockets },
    )
    return spec.linux.seccomp?.syscalls.find(({ names }) => names.includes('socketcall'))?.action
  }
  assert.equal(action({}, true), 'SCMP_ACT_ALLOW')
  assert.equal(action({}, false), 'SCMP_ACT_ERRNO')
  assert.equal(action({ apparmor: 'unconfined' }, true), 'SCMP_ACT_ERRNO')
})

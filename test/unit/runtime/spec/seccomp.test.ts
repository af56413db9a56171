import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { customSeccomp, DEFAULT_CAPABILITIES, defaultSeccomp } from '../../../../src/runtime/spec/index.ts'

const allowed = (capabilities: readonly string[], architecture = 'amd64'): readonly string[] =>
  defaultSeccomp(capabilities, architecture, 'none').syscalls[0]!.names

for (const [capability, call] of [
  ['CAP_SYS_ADMIN', 'mount'],
  ['CAP_SYS_TIME', 'clock_settime'],
  ['CAP_SYS_MODULE', 'init_module'],
  ['CAP_BPF', 'bpf'],
  ['CAP_DAC_READ_SEARCH', 'open_by_handle_at'],
] as const) {
  test(`${call} needs ${capability}`, () => {
    assert.ok(!allowed(DEFAULT_CAPABILITIES).includes(call))
    assert.ok(allowed([...DEFAULT_CAPABILITIES, capability]).includes(call))
  })
}

test('chroot depends on a capability of the default set', () => {
  assert.ok(allowed(DEFAULT_CAPABILITIES).includes('chroot'))
  assert.ok(!allowed([]).includes('chroot'))
})

test('clone may not make namespaces, and clone3 is unknown, without CAP_SYS_ADMIN', () => {
  const rules = defaultSeccomp(DEFAULT_CAPABILITIES, 'amd64', 'none').syscalls
  assert.equal(rules.find((rule) => rule.names.includes('clone'))?.args?.[0]?.value, 0x7e020000)
  assert.equal(rules.find((rule) => rule.names.includes('clone3'))?.errnoRet, 38)
})

test("dangerous calls and calls removed from Docker's profile are denied", () => {
  for (const call of [
    'keyctl',
    'add_key',
    'kexec_load',
    'pivot_root',
    'userfaultfd',
    'io_uring_setup',
    'swapon',
    'setns',
    'unshare',
  ])
    assert.ok(!allowed(DEFAULT_CAPABILITIES).includes(call), call)
})

test('architectures follow the machine, with those of 32-bit programs where the image has any', () => {
  assert.deepEqual(defaultSeccomp([], 'amd64', 'none').architectures, ['SCMP_ARCH_X86_64'])
  assert.deepEqual(defaultSeccomp([], 'arm64', 'all').architectures, ['SCMP_ARCH_AARCH64', 'SCMP_ARCH_ARM'])
  assert.ok(allowed([], 'arm64').includes('cacheflush') && !allowed([], 'arm64').includes('arch_prctl'))
})

test('a custom profile is resolved for capabilities, architecture and kernel', () => {
  const profile = JSON.stringify({
    defaultAction: 'SCMP_ACT_ALLOW',
    archMap: [{ architecture: 'SCMP_ARCH_X86_64', subArchitectures: ['SCMP_ARCH_X86'] }],
    syscalls: [
      { names: ['a'], action: 'SCMP_ACT_ERRNO', includes: { caps: ['CAP_X'] } },
      { names: ['b'], action: 'SCMP_ACT_ERRNO', excludes: { caps: ['CAP_Y'] } },
      { names: ['c'], action: 'SCMP_ACT_ERRNO', includes: { minKernel: '7.0' } },
      { name: 'd', action: 'SCMP_ACT_ERRNO', includes: { arches: ['amd64'] } },
    ],
  })
  const resolved = customSeccomp(profile, ['CAP_Y'], 'amd64', '6.1')
  assert.deepEqual(
    resolved.syscalls.flatMap((rule) => rule.names),
    ['d'],
  )
  assert.deepEqual(resolved.architectures, ['SCMP_ARCH_X86_64', 'SCMP_ARCH_X86'])
})

test('a rule that excludes a kernel version applies only to older kernels', () => {
  const profile = JSON.stringify({
    defaultAction: 'SCMP_ACT_ERRNO',
    syscalls: [{ names: ['a'], action: 'SCMP_ACT_ALLOW', excludes: { minKernel: '6.1' } }],
  })
  const isAllowed = (kernel: string): boolean =>
    customSeccomp(profile, [], 'amd64', kernel).syscalls.some(({ names }) => names.includes('a'))
  assert.deepEqual(['5.15', '6.1', '6.12'].map(isAllowed), [true, false, false])
})

test('a profile that refuses socketcall as unknown keeps a rule that differs from the default', () => {
  const profile = JSON.stringify({
    defaultAction: 'SCMP_ACT_ERRNO',
    syscalls: [{ names: ['socketcall'], action: 'SCMP_ACT_ERRNO', errnoRet: 38 }],
  })
  const { defaultErrnoRet, syscalls } = customSeccomp(profile, [], 'amd64', '6.1')
  assert.equal(defaultErrnoRet, 38)
  assert.deepEqual(syscalls[0], { names: ['socketcall'], action: 'SCMP_ACT_ERRNO', errnoRet: 1 })
})

test('an invalid profile is refused', () => {
  for (const text of ['{', '[]', '{"syscalls":[]}'])
    assert.throws(
      () => customSeccomp(text, [], 'amd64', '6.1'),
      (error) => hasCode(error, 'bad-seccomp-profile'),
    )
})

/** A process in a container makes system calls that the default seccomp profile refuses. */
// Needs: perl
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { isOwnAppArmorProfile } from '../../src/runtime/container/index.ts'
import { OLD_CALLS } from '../../src/runtime/spec/seccomp-syscalls.ts'
import { AttackedHost, HOST_PROGRAMS } from './attacked-host.ts'

const host = new AttackedHost('s')
before(() => host.start())
after(() => host.remove())

const programs = { HostConfig: { Binds: HOST_PROGRAMS } }
const EPERM = 1
const ENOSYS = 38
/** AF_ALG, AF_VSOCK. */
const REFUSED = [38, 40]
/** Number of socket(2). */
const SOCKET_CALL = process.arch === 'x64' ? 41 : 198

test('CVE-2026-31431: AF_ALG and AF_VSOCK sockets are refused, and adjacent families are allowed', async () => {
  const families = Array.from({ length: 64 }, (_, family) => family)
  const { output } = await host.run(
    `perl -e 'for (${families.join()}) { printf "%d ", socket(S, $_, 5, 0) ? 0 : $! }'`,
    programs,
  )
  const refused = output.split(' ').flatMap((error, index) => (Number(error) === EPERM ? [families[index]] : []))
  assert.deepEqual(refused, REFUSED, output)
})

test('CVE-2026-123876: the kernel reads 32 bits of an address family, and so does the filter', async () => {
  const { output } = await host.run(
    `perl -e 'for (${REFUSED.join()}) { print syscall(${SOCKET_CALL}, $_ + 2**32, 5, 0), ":", $!+0, " " }'`,
    programs,
  )
  assert.equal(output, `-1:${EPERM} `.repeat(REFUSED.length))
})

test('namespaces cannot be created', async () => {
  for (const kind of ['--user', '--mount', '--net', '--pid', '--cgroup']) {
    const { output, status } = await host.run(`/usr/bin/unshare ${kind} true`, programs)
    assert.notEqual(status, 0, kind)
    assert.match(output, /Operation not permitted/)
  }
})

/** Makes each call with invalid arguments, and returns the errors. */
async function tryCalls(calls: readonly (readonly number[])[], SecurityOpt: readonly string[] = []) {
  const script = calls.map((call) => `syscall(${call.join()}, -1, -1, -1, -1); printf "%d ", $!`).join('; ')
  const { output } = await host.run(`perl -e '${script}'`, { HostConfig: { Binds: HOST_PROGRAMS, SecurityOpt } })
  return output.trim().split(' ').map(Number)
}

const [KEYCTL, CLONE] = process.arch === 'x64' ? [250, 56] : [219, 220]
const IO_URING_SETUP = 425
const CLONE3 = 435
const GETXATTRAT = 464
const FILE_GETATTR = 468
/** The kernel refuses this pair, so no process is created. */
const NEWUSER_AND_FS = 0x1000_0200

test('calls that are newer than the profile or libseccomp look unknown, and refused ones look forbidden', async () => {
  const [attribute, ...others] = await tryCalls([
    [GETXATTRAT],
    [FILE_GETATTR],
    [KEYCTL],
    [IO_URING_SETUP],
    [CLONE, NEWUSER_AND_FS],
  ])
  assert.notEqual(attribute, EPERM)
  assert.deepEqual(others, [ENOSYS, EPERM, EPERM, EPERM])
})

test('with a profile that is older than clone3, libc is told to use clone', async () => {
  const names = [...OLD_CALLS.filter((name) => name !== 'keyctl'), 'arch_prctl', 'statx']
  const profile = { defaultAction: 'SCMP_ACT_ERRNO', syscalls: [{ names, action: 'SCMP_ACT_ALLOW' }] }
  assert.deepEqual(await tryCalls([[CLONE3], [KEYCTL]], [`seccomp=${JSON.stringify(profile)}`]), [ENOSYS, EPERM])
})

const AF_INET = 2
const EACCES = 13

/** Runs a 32-bit program for each address family, and returns their exit codes. */
async function open32(image: string, call: SocketCall, families: readonly number[]): Promise<readonly number[]> {
  mkdirSync(host.path('tools'), { recursive: true })
  for (const family of families)
    writeFileSync(host.path(`tools/${family}`), socketProgram(call, family), { mode: 0o755 })
  const script = `exec 2>/dev/null; for each in ${families.join(' ')}; do /tools/$each; echo $?; done`
  const { output } = await host.run(script, {
    Image: image,
    HostConfig: { Binds: [`${host.path('tools')}:/tools:ro`] },
  })
  return output.trim().split('\n').map(Number)
}

test('32-bit system calls are refused in an image without 32-bit programs', async () => {
  // seccomp kills the program for a call of another architecture. A kernel without 32-bit support does not start it.
  assert.notDeepEqual(await open32('box:1', 'socket', [AF_INET]), [0])
})

test('a 32-bit program gets no socket of AF_ALG or AF_VSOCK, not even by socketcall', async () => {
  await host.importImage('old:1', (tree) => {
    mkdirSync(`${tree}/lib`, { recursive: true })
    writeFileSync(`${tree}/lib/ld-linux.so.2`, '')
  })
  const families = [AF_INET, ...REFUSED]
  assert.deepEqual(await open32('old:1', 'socket', families), [0, EPERM, EPERM])
  const confined = (await host.call('GET', '/info')).text.includes('name=apparmor') && isOwnAppArmorProfile()
  assert.deepEqual(
    await open32('old:1', 'socketcall', families),
    confined ? [0, EACCES, EACCES] : [EPERM, EPERM, EPERM],
  )
})

type SocketCall = 'socket' | 'socketcall'

const words = (...values: readonly number[]): Buffer => Buffer.from(Uint32Array.from(values).buffer)

/** A 32-bit program for x86 that opens a datagram socket. It ends with the number of the error, or with 0. */
function socketProgram(call: SocketCall, family: number): Buffer {
  const base = 0x08048000
  const headerBytes = 52 + 32
  const data = words(family, 2, 0)
  const [eax, ebx, ecx] = call === 'socket' ? [359, family, 2] : [102, 1, base + headerBytes]
  const code = Buffer.from([
    ...[0xb8, ...words(eax), 0xbb, ...words(ebx), 0xb9, ...words(ecx)], // mov eax, ebx, ecx; edx is 0
    ...[0xcd, 0x80], // int 0x80
    ...[0x99, 0x21, 0xd0, 0xf7, 0xd8], // cdq; and eax, edx; neg eax: 0 for a descriptor
    ...[0x89, 0xc3], // mov ebx, eax
    ...[0xb8, 1, 0, 0, 0], // mov eax, exit
    ...[0xcd, 0x80], // int 0x80
  ])
  const size = headerBytes + data.length + code.length
  const halves = (...values: readonly number[]): Buffer => Buffer.from(Uint16Array.from(values).buffer)
  return Buffer.concat([
    Buffer.from([0x7f, 0x45, 0x4c, 0x46, 1, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0]),
    halves(2, 3),
    words(1, base + headerBytes + data.length, 52, 0, 0),
    halves(52, 32, 1, 0, 0, 0),
    // One segment: all of the file, readable and executable.
    words(1, 0, base, base, size, size, 5, 0x1000),
    data,
    code,
  ])
}

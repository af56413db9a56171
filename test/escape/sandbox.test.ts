/** An attacker has taken over a program in the sandbox. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { closeSync, mkdtempSync, openSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { constants } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, test } from 'node:test'
import { libc } from '../../src/shared/base/libc.ts'
import {
  asUser,
  ownDirectory,
  runConfinedToEnd,
  withSysAdmin,
  WRITE_FILES,
  type SandboxSpec,
} from '../../src/runtime/confined/index.ts'
import { unpackLayer } from '../../src/runtime/layers/unpack.ts'
import { rawTar } from '../kit/raw-tar.ts'

const root = mkdtempSync('/var/lib/essaim-sandbox-')
after(() => rmSync(root, { recursive: true }))
const newDirectory = (): string => mkdtempSync(join(root, 'directory-'))
const { EPERM, ENOSYS, EAFNOSUPPORT } = constants.errno
const F_SETFD = 2

async function run(sandbox: Omit<SandboxSpec, 'command'>, script: string): Promise<string> {
  const command = ['sh', '-c', `exec 2>&1; ${script}`]
  return (await runConfinedToEnd({ ...sandbox, command }, { timeoutMs: 120_000, anyExitCode: true })).stdout
}

test("the root that unpacks has no privileges on the host's files, even if it reaches them", async () => {
  const directory = newDirectory()
  const secret = join(newDirectory(), 'secret')
  writeFileSync(secret, 'of the host', { mode: 0o600 })
  using owned = await ownDirectory(directory, '/own')
  const mounts = [{ source: secret, target: '/secret', writable: true }]
  const output = await run({ ...owned, mounts }, 'cat /secret; chmod 777 /secret; touch /own/../../new')
  assert.match(output, /Permission denied\n.*Operation not permitted\n$/)
  assert.equal(statSync(join(directory, 'new')).uid, 0)
})

test('no program can mount, create namespaces, or use io_uring or Unix sockets, whatever its capabilities', async () => {
  const [mount, unshare, clone, socket] = process.arch === 'x64' ? [165, 272, 56, 41] : [40, 97, 220, 198]
  const CLONE_NEWUSER = 0x1000_0000
  const calls = [
    [mount, 0, 0, 0, 0, 0],
    [unshare, CLONE_NEWUSER],
    [clone, CLONE_NEWUSER, 0],
    [425, 0, 0],
    [socket, 1, 1, 0],
  ]
  const files = { '/attack': calls.map((call) => `$! = 0; syscall(${call.join()}); print $! + 0, " ";`).join('') }
  using owned = await ownDirectory(newDirectory(), '/own')
  for (const privileges of [asUser('parser'), owned.privileges, withSysAdmin(WRITE_FILES)])
    assert.equal(
      await run({ privileges, files }, 'perl /attack'),
      `${EPERM} ${EPERM} ${EPERM} ${ENOSYS} ${EAFNOSUPPORT} `,
    )
})

test('a program inherits no open file of essaimd, and changes nothing through /proc', async () => {
  using opened = new DisposableStack()
  const fd = opened.adopt(openSync(join(newDirectory(), 'database'), 'w'), closeSync)
  libc.fcntl(fd, F_SETFD, 'int', 0)
  assert.match(execFileSync('ls', ['-l', '/proc/self/fd/'], { encoding: 'utf8' }), /database/)
  const output = await run(
    { privileges: WRITE_FILES, proc: true },
    'ls -l /proc/*/fd/; chmod u+r /proc/1/exe /proc/sys/kernel/hostname',
  )
  assert.doesNotMatch(output, /database|\/dev\/null/)
  assert.equal(output.match(/Read-only file system/g)?.length, 2)
})

test("a program with the network has no capabilities, no core dumps and none of the host's other settings", async () => {
  const script =
    'id -u; grep -h -e CapBnd -e core.file /proc/self/status /proc/self/limits; ls /etc/shadow /etc/ssl/private'
  const output = await run({ privileges: asUser('git'), network: true }, script)
  assert.match(output, /^65522\nCapBnd:\s+0+\nMax core file size +[01] .*\n.*No such file.*\n.*No such file/)
})

test('a program that is not root of the host cannot raise its limit of processes, and the kernel applies it', async () => {
  using owned = await ownDirectory(newDirectory(), '/own')
  const script = `prlimit --nproc=4097 true; prlimit --nproc=1 sh -c 'true & wait'`
  for (const privileges of [asUser('parser'), owned.privileges])
    assert.match(await run({ privileges }, script), /Operation not permitted\n.*fork/)
})

for (const kind of ['can', 'cannot'])
  test(`devices, large ids and setuid bits are unpacked where the kernel ${kind} map owners`, async (t) => {
    const from = newDirectory()
    const to = newDirectory()
    if (kind === 'cannot') {
      execFileSync('mount', ['-t', 'ramfs', 'none', to])
      t.after(() => execFileSync('umount', ['--lazy', to]))
    }
    const script = `mkdir dev; mknod -m 666 dev/null c 1 3; mknod -m 670 disk b 259 70000; mkfifo pipe
      chown 6:7 dev/null; for id in 0 65534 197609 2147483647 4294967294; do touch $id; chown $id:$id $id; chmod 6755 $id; done
      find . -exec touch -d 2001-01-01 {} +; tar --format=pax -cf - .`
    const archive = Readable.from([execFileSync('sh', ['-ec', script], { cwd: from })])
    await unpackLayer({ archive, directory: to, diffId: undefined })
    const list = (cwd: string): string => {
      const names = readdirSync(cwd, { recursive: true, encoding: 'utf8' }).sort()
      return execFileSync('stat', ['-c', '%n %A %u:%g %t:%T %h %Y', '.', ...names], { cwd, encoding: 'utf8' })
    }
    assert.equal(list(to), list(from))
  })

test('a device keeps its hard links, and a later entry replaces it', async () => {
  const directory = newDirectory()
  const archive = rawTar(
    { name: 'a', type: '3' },
    { name: 'b', type: '1', link: 'a' },
    { name: 'c', type: '3' },
    { name: 'c', data: 'x' },
  )
  await unpackLayer({ archive: Readable.from([archive]), directory, diffId: undefined })
  assert.ok(statSync(join(directory, 'b')).isCharacterDevice())
  assert.equal(statSync(join(directory, 'a')).nlink, 2)
  assert.ok(statSync(join(directory, 'c')).isFile())
})

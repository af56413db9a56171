/** Access to trees that an attacker can write. Copies are complete, and nothing outside is read or written. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  closeSync,
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, test } from 'node:test'
import koffi from 'koffi'
import { hasCode } from '../../../src/shared/base/errors.ts'
import {
  copyEntry,
  copyTree,
  makeDirectoryInRoot,
  OPEN_DIRECTORY,
  readAccounts,
  readTextInRoot,
  withRoot,
  type CopyOptions,
} from '../../../src/runtime/tree/index.ts'

let directory: string
let from: string
let to: string

beforeEach(() => {
  directory = mkdtempSync('/tmp/essaim-tree-')
  from = join(directory, 'from')
  to = join(directory, 'to')
  for (const path of [from, to, join(directory, 'outside')]) mkdirSync(path)
})
afterEach(() => rmSync(directory, { recursive: true, force: true }))

const shell = (script: string): string => execFileSync('sh', ['-ec', script], { cwd: directory, encoding: 'utf8' })

async function withDirectories<T>(action: (source: number, target: number) => Promise<T>): Promise<T> {
  const fds = [openSync(from, OPEN_DIRECTORY), openSync(to, OPEN_DIRECTORY)] as const
  try {
    return await action(...fds)
  } finally {
    for (const fd of fds) closeSync(fd)
  }
}
const copy = (options?: CopyOptions): Promise<void> =>
  withDirectories((source, target) => copyTree(source, target, options))

const described = (path: string): string =>
  shell(`cd ${path}; find . -mindepth 1 -printf '%P %y %m %U:%G %T+ %n %l\\n' | sort`)

test('a copy has kinds, owners, permissions, times, links, holes and capabilities of the original', async () => {
  shell(`cd from
    mkdir -p sub/deeper empty; echo one >sub/file; ln sub/file sub/deeper/same; ln -s /etc/passwd link; ln -s gone dangling
    mkfifo pipe; mknod null c 1 3; truncate -s 40G holes; echo end >>holes; truncate -s 41G holes; echo two >program
    printf x >"$(printf 'not-utf8-\\351')"; chown 1000:2000 sub sub/file; chown -h 7:8 link; chmod 4711 program; chmod 1777 empty
    chmod 666 pipe null
    find . -exec touch -h -d 2020-02-02T02:02:02.123456789 {} +; touch -d 1960-01-01T00:00:00.5 program`)
  const libc = koffi.load(null)
  const setxattr = libc.func('int setxattr(const char *, const char *, const uint8_t *, size_t, int)')
  const getxattr = libc.func('intptr_t getxattr(const char *, const char *, _Out_ uint8_t *, size_t)')
  // CAP_NET_BIND_SERVICE, permitted and effective: VFS_CAP_REVISION_2.
  const capability = Buffer.from('0100000200040000000000000000000000000000', 'hex')
  assert.equal(setxattr(join(from, 'program'), 'security.capability', capability, capability.length, 0), 0)

  await copy()

  assert.equal(described('to'), described('from'))
  assert.equal(lstatSync(join(to, 'sub/file')).ino, lstatSync(join(to, 'sub/deeper/same')).ino)
  assert.equal(readFileSync(join(to, 'sub/file'), 'utf8'), 'one\n')
  assert.equal(lstatSync(join(to, 'null')).rdev, lstatSync(join(from, 'null')).rdev)
  const { size, blocks } = lstatSync(join(to, 'holes'))
  assert.equal(size, 41 * 2 ** 30)
  assert.ok(blocks < 1_000, `${blocks} blocks`)
  assert.equal(shell('tail -c +42949672961 to/holes | head -c 4'), 'end\n')
  const copied = Buffer.alloc(capability.length)
  assert.equal(Number(getxattr(join(to, 'program'), 'security.capability', copied, copied.length)), capability.length)
  assert.deepEqual(copied, capability)
})

test('a copy replaces links in its way and follows none', async () => {
  shell(`mkdir from/sub; echo new >from/sub/file; echo new >from/plain
    ln -s ../outside to/sub; ln -s ../outside/file to/plain; echo old >outside/file`)
  await copy()
  assert.equal(readFileSync(join(to, 'sub/file'), 'utf8'), 'new\n')
  assert.equal(readFileSync(join(to, 'plain'), 'utf8'), 'new\n')
  assert.equal(shell('grep -r . outside'), 'outside/file:old\n')
})

test('a directory is not replaced by a file, nor a file by a directory, where that is refused', async () => {
  shell('mkdir from/a to/b; echo >from/b; echo >to/a')
  const options = { noOverwriteDirNonDir: true }
  await assert.rejects(copy({ ...options, only: ['a'] }), (error) => hasCode(error, 'overwrite-refused'))
  await assert.rejects(copy({ ...options, only: ['b'] }), (error) => hasCode(error, 'overwrite-refused'))
  shell('echo >to/b/inside')
  await copy()
  assert.deepEqual([lstatSync(join(to, 'a')).isDirectory(), lstatSync(join(to, 'b')).isFile()], [true, true])
})

test('chosen paths are copied only, with the directories that lead to them', async () => {
  shell(
    'mkdir -p from/a/b from/c; echo 1 >from/a/b/file; echo 2 >from/a/other; echo 3 >from/c/file; ln -s /outside to/a',
  )
  await copy({ only: ['a/b/file', 'c'], owner: () => ({ uid: 5, gid: 6 }), mode: () => 0o640 })
  assert.equal(
    shell('find to -mindepth 1 -printf "%P %m %U:%G\\n" | sort'),
    'a 640 5:6\na/b 640 5:6\na/b/file 640 5:6\nc 640 5:6\n',
  )
  await withDirectories((source, target) => copyEntry(source, 'c', target, 'renamed'))
  assert.deepEqual(readdirSync(join(to, 'renamed')), ['file'])
})

test('a process that swaps directories and links during a copy gets nothing written outside', async () => {
  shell('for i in $(seq 40); do mkdir -p from/$i/sub; echo x >from/$i/sub/file; done')
  // The attacker replaces each new directory with a link to the outside. It exits by itself, so that no child process
  // remains.
  const attacker = spawn(
    'sh',
    [
      '-c',
      'until [ -e stop ]; do for i in to/*; do mv -T $i gone && ln -sT ../outside $i; rm -rf gone; done; done 2>/dev/null',
    ],
    { cwd: directory, stdio: 'ignore' },
  )
  const attacked = once(attacker, 'close')
  try {
    // The attack may make a copy fail; it may not make it leave the tree.
    for (let round = 0; round < 8; round += 1) await copy().catch(() => undefined)
  } finally {
    writeFileSync(join(directory, 'stop'), '')
    await attacked
  }
  assert.deepEqual(readdirSync(join(directory, 'outside')), [])
})

test('users and groups are read only from regular files inside the root, with a size limit', () => {
  writeFileSync(join(directory, 'outside/passwd'), 'host:x:0:0::/:/bin/sh\n')
  mkdirSync(join(to, 'etc'))
  mkdirSync(join(to, 'proc'))
  const passwd = join(to, 'etc/passwd')
  const attacks: Readonly<Record<string, string>> = {
    'a pipe': 'mkfifo to/etc/passwd',
    'a terminal device': 'mknod to/etc/passwd c 5 2',
    'a link to the host': 'ln -s ../../outside/passwd to/etc/passwd',
    'an absolute link to the host': 'ln -s "$PWD/outside/passwd" to/etc/passwd',
    'a gigantic file': 'truncate -s 1T to/etc/passwd',
    'a directory': 'mkdir to/etc/passwd',
  }
  for (const [name, attack] of Object.entries(attacks)) {
    shell(attack)
    assert.equal(withRoot(to, readAccounts).passwd, '', name)
    rmSync(passwd, { recursive: true })
  }
  assert.equal(readTextInRoot('/proc/self', 'pagemap', 1_000), '', 'a file of /proc without a size')
  writeFileSync(join(to, 'etc/real'), 'root:x:0:0::/root:/bin/sh\n')
  symlinkSync('/etc/real', passwd)
  assert.equal(withRoot(to, readAccounts).passwd, 'root:x:0:0::/root:/bin/sh\n')
})

test('directories are created inside the root, following its links', () => {
  symlinkSync('/real', join(to, 'link'))
  mkdirSync(join(to, 'real'))
  makeDirectoryInRoot(to, '/link/../../a/b', { uid: 3, gid: 4 })
  makeDirectoryInRoot(to, '/link/inside')
  assert.equal(lstatSync(join(to, 'a/b')).uid, 3)
  assert.equal(existsSync(join(to, 'real/inside')), true)
  assert.equal(readlinkSync(join(to, 'link')), '/real')
})

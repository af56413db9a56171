/** Archives that are packed from a container's directory or unpacked straight into it, compared with GNU tar. */
// Needs: getfattr
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  closeSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { runCopyJob } from '../../../src/runtime/copy-jobs/index.ts'
import { extractInto, directoryTar, type ExtractIntoOptions } from '../../../src/runtime/layers/index.ts'
import { OPEN_DIRECTORY, openInRoot } from '../../../src/runtime/tree/index.ts'
import { eventually } from '../../kit/cluster.ts'
import { RAW_END, rawMember } from '../../kit/raw-tar.ts'

const root = mkdtempSync(join(tmpdir(), 'essaim-extract-into-'))
after(() => rmSync(root, { recursive: true, force: true }))

const shell = (script: string, cwd: string): string => execFileSync('sh', ['-ec', script], { cwd, encoding: 'utf8' })

async function unpack(
  archive: Readable,
  container: string,
  path: string,
  options: Partial<ExtractIntoOptions> = {},
): Promise<void> {
  const rootFd = openSync(container, 'r')
  try {
    await extractInto(
      archive,
      (directory) => openInRoot(rootFd, Buffer.from(directory, 'latin1'), OPEN_DIRECTORY),
      path,
      {
        owner: (source) => source,
        noOverwriteDirNonDir: false,
        ...options,
      },
    )
  } finally {
    closeSync(rootFd)
  }
}

/** Describes all attributes of a tree that an archive preserves. */
const describeTree = (directory: string): string =>
  shell(
    `find . -mindepth 1 -printf '%p %y %m %U:%G %s %T@ %l\\n' |
       sed -E 's/( d [0-9]+ [0-9:]+) [0-9]+/\\1/' | sort
     find . -type f -exec sha256sum {} + | sort
     getfattr --recursive --dump --match=- --no-dereference . 2>/dev/null | grep = || true`,
    directory,
  )

const newDirectory = (name: string): string => {
  const directory = join(root, name)
  mkdirSync(directory, { recursive: true })
  return directory
}

for (const format of ['pax', 'gnu', 'ustar']) {
  test(`a tree arrives as it was packed, in the format ${format}`, async () => {
    const source = newDirectory(`source-${format}`)
    shell(
      `mkdir -p a/b empty; head -c 3000000 /dev/urandom > a/large; echo small > a/b/small; ln a/large a/b/same
       ln -s ../nowhere a/link; mkfifo a/pipe; mknod a/null c 1 3; chmod 4750 a/b/small; chown 12:34 a/b/small empty
       printf x > "$(printf 'a/n\\303\\244me')"; printf y > "$(printf 'a/b/\\377raw')"; chmod 711 empty
       # Fractions that a floating-point number can hold: other times differ in their last digits.
       find . -type d -exec touch -d '2001-02-03 04:05:06.25' {} +
       find . -not -type d -exec touch -h -d '2011-02-03 04:05:06.5' {} +`,
      source,
    )
    // Only the format pax has extended attributes.
    const attributes = format === 'pax' ? ['--xattrs', '--xattrs-include=*'] : []
    if (format === 'pax') shell('setfattr -n user.note -v kept a/b/small empty', source)
    const container = newDirectory(`container-${format}/inner`)
    const create = ['--create', `--format=${format}`, '--numeric-owner', ...attributes]
    const tar = spawn('tar', [...create, '.'], { cwd: source })
    await unpack(tar.stdout, join(container, '..'), '/inner')
    const expected = newDirectory(`expected-${format}`)
    const extract = ['tar --extract --preserve-permissions', ...attributes].join(' ')
    shell(`tar -C '${source}' ${create.join(' ')} . | ${extract}`, expected)
    assert.equal(describeTree(container), describeTree(expected))
    if (format === 'pax') assert.match(describeTree(container), /user\.note="kept"/)
  })
}

test('symbolic links in the container resolve inside the container', async () => {
  const container = newDirectory('linked')
  const outside = newDirectory('outside')
  const source = newDirectory('plain')
  shell(`mkdir -p target '.${outside}'; ln -s '${outside}' target/sub; ln -s '${outside}/file' target/file`, container)
  shell('mkdir sub; echo new > sub/x; echo new > file', source)
  // Without an entry for the directory itself, its link is followed, as a process of the container would.
  const tar = spawn('tar', ['--create', 'sub/x', 'file'], { cwd: source })
  await unpack(tar.stdout, container, '/target')
  assert.equal(shell('ls', outside), '')
  assert.equal(readFileSync(join(container, 'target/file'), 'utf8'), 'new\n')
  assert.equal(readFileSync(join(container, outside, 'x'), 'utf8'), 'new\n')
})

test('a directory that becomes a link while the archive comes does not give its permissions to another one', async () => {
  const container = newDirectory('swapped')
  shell('mkdir secret; chmod 700 secret', container)
  async function* archive(): AsyncGenerator<Buffer> {
    yield rawMember({ name: 'open/', type: '5', mode: 0o777 })
    yield rawMember({ name: 'file', data: 'x' })
    shell('rmdir open; ln -s secret open', container)
    yield RAW_END
  }
  await assert.rejects(unpack(Readable.from(archive()), container, '/'))
  assert.equal(shell('stat -c %a secret', container), '700\n')
})

test('an archive whose names lead out of the directory is refused', async () => {
  const container = newDirectory('dots/inner')
  for (const entry of [{ name: '../x' }, { name: 'a/../../x' }, { name: 'l', type: '1', link: '../../etc/passwd' }]) {
    const archive = Buffer.concat([rawMember(entry), RAW_END])
    await assert.rejects(unpack(Readable.from([archive]), join(container, '..'), '/inner'), { code: 'bad-archive' })
  }
  assert.ok(!existsSync(join(container, '../x')))
})

test('a directory and a file replace each other only where that is allowed', async () => {
  const container = newDirectory('kinds')
  const source = newDirectory('kinds-source')
  shell('mkdir -p a/deep; echo old > b', container)
  shell('echo new > a; mkdir b', source)
  const pack = (): Readable => spawn('tar', ['--create', 'a', 'b'], { cwd: source }).stdout
  await assert.rejects(unpack(pack(), container, '/', { noOverwriteDirNonDir: true }), { code: 'overwrite-refused' })
  await unpack(pack(), container, '/')
  assert.equal(readFileSync(join(container, 'a'), 'utf8'), 'new\n')
  assert.equal(shell('ls b', container), '')
})

test('an archive that ends within a file is refused, and a signal ends the transfer', async () => {
  const container = newDirectory('cut')
  writeFileSync(join(root, 'large'), Buffer.alloc(100_000, 1))
  const whole = execFileSync('tar', ['--create', 'large'], { cwd: root })
  await assert.rejects(unpack(Readable.from([whole.subarray(0, 50_000)]), container, '/'), { code: 'bad-archive' })
  const leaving = new AbortController()
  const upload = new Readable({ read: () => leaving.abort(new Error('gone')) })
  const request = { target: container, destination: '/', instruction: 'ADD', owner: undefined }
  await assert.rejects(
    runCopyJob('unpackIntoImage', request, { owners: { kind: 'unchanged' }, upload, signal: leaving.signal }),
    /gone/,
  )
})

for (const [kind, swap] of [
  ['a link', 'ln -s secret open'],
  ['another directory', 'mv secret open'],
] as const) {
  test(`a parent that is exchanged for ${kind} gets neither files nor permissions`, async () => {
    const container = newDirectory(`parent-${kind}`)
    shell('mkdir -p secret/inner; chmod 700 secret/inner', container)
    async function* archive(): AsyncGenerator<Buffer> {
      for (const name of ['open/', 'open/inner/', 'last/']) yield rawMember({ name, type: '5', mode: 0o777 })
      await eventually('the directories', async () => existsSync(join(container, 'last')))
      shell(`mv open moved; ${swap}`, container)
      yield Buffer.concat([rawMember({ name: 'open/inner/file' }), RAW_END])
    }
    await assert.rejects(unpack(Readable.from(archive()), container, '/'), { code: 'replaced-meanwhile' })
    assert.equal(shell('stat -c %a open/inner; ls open/inner', container), '700\n')
  })
}

test('GNU tar restores a packed tree', async () => {
  const source = newDirectory('packed')
  const copy = newDirectory('packed-copy')
  const long = 'long'.repeat(40)
  shell(
    `mkdir -p a/${long} empty; head -c 3000001 /dev/urandom > a/large; echo x > a/${long}/x; ln a/${long}/x same
     ln -s ${long} a/link; mkfifo pipe; mknod disk b 259 70000; chown 3000000:34 same; chmod 4750 same
     printf y > "$(printf '\\377raw')"; setfattr -n user.note -v 0x00ff0a a/large empty
     find . -exec touch -h -d '2011-02-03 04:05:06' {} +; touch -d 1960-01-01 old`,
    source,
  )
  const input = await buffer(directoryTar(source))
  execFileSync('tar', ['-xp', '--xattrs', '--warning=no-timestamp'], { cwd: copy, input })
  assert.equal(describeTree(copy), describeTree(source))
  assert.equal(shell('stat -c "%h %t:%T" same disk', copy), '2 0:0\n1 103:11170\n')
})

test('a time with a fraction needs no pax header', async () => {
  const source = newDirectory('fraction')
  shell("touch -d '2011-02-03 04:05:06.5' file", source)
  assert.equal((await buffer(directoryTar(source))).length, 512 + RAW_END.length)
})

test('a tree that changes while it is packed gives a valid archive with nothing from outside', async () => {
  const source = newDirectory('changing')
  const outside = newDirectory('changing-outside')
  shell(`mkdir a b; truncate -s 20M a/large; echo own > a/x; touch b/x gone; echo secret > ${outside}/x`, source)
  const archive = directoryTar(source)
  await once(archive, 'readable')
  shell(`: > a/large; rm gone; for each in a b; do mv $each moved-$each; ln -s ${outside} $each; done`, source)
  const input = await buffer(archive)
  assert.equal(execFileSync('tar', ['-t'], { input, encoding: 'utf8' }), 'a/\na/large\na/x\nb\n')
  assert.ok(input.includes('own\n') && !input.includes('secret'))
})

test('an archive that is not read to its end leaves nothing open', async () => {
  const source = newDirectory('left')
  shell('mkdir -p a/b; truncate -s 20M a/b/large', source)
  const before = readdirSync('/proc/self/fd')
  for (const reads of [false, true]) {
    const archive = directoryTar(source)
    if (reads) await once(archive, 'readable')
    await once(archive.destroy(), 'close')
    assert.deepEqual(readdirSync('/proc/self/fd'), before)
  }
})

test('with keepsOwners, replaced files and existing directories keep their owners, but links pass on none', async () => {
  const directory = mkdtempSync(join(root, 'owners-'))
  shell(
    `mkdir -p source/conf container/conf
     touch source/conf/replaced source/conf/added source/conf/link container/conf/replaced
     ln -s replaced container/conf/link
     chown -hR 501:20 source; chown -hR 991:992 container
     chmod -R 750 source; chmod 4750 source/conf/replaced`,
    directory,
  )
  const archive = execFileSync('tar', ['-c', '-C', 'source', 'conf'], { cwd: directory })
  await unpack(Readable.from([archive]), join(directory, 'container'), '/', { keepsOwners: true })
  assert.equal(
    shell('stat -c "%n %u:%g %a" . *', join(directory, 'container/conf')),
    '. 991:992 750\nadded 501:20 750\nlink 501:20 750\nreplaced 991:992 750\n',
  )
})

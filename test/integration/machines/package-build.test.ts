/** Builds the Debian package without dpkg and GNU tools, and lets the real dpkg-deb read the result. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { COMPRESSIONS, formatDeb } from '../../../deploy/package/deb.ts'
import { createFreshCheckout } from '../../kit/fresh-checkout.ts'

const directory = mkdtempSync(join(tmpdir(), 'package-build-'))
after(() => rmSync(directory, { recursive: true }))

const shell = (script: string): string => execFileSync('sh', ['-ec', script], { cwd: directory, encoding: 'utf8' })

test('a fresh checkout builds its client once, and a package, which has nothing of the host', () => {
  const { root, commands } = createFreshCheckout(directory)
  const onLaptop = (line: string): string => shell(`PATH=${commands}; umask 077; ${line}`)
  // A build that was killed has left its lock.
  shell(`ln -s $$ '${root}/.build-lock'`)
  const untilLocked = `until [ "$(readlink '${root}/.build-lock')" = $! ]; do kill -0 $!; sleep 0.1; done`
  const concurrent = onLaptop(`essaim --version 2>&1 & ${untilLocked}; essaim --version 2>&1; wait $!`)
  assert.equal(concurrent.match(/^built dist/gm)?.length, 1, concurrent)
  const version = onLaptop('essaim --version')
  assert.match(version, /^.*version.*\n$/)

  shell(`cd '${root}'; touch bin/.DS_Store deploy/examples/.env; chmod -R go= bin deploy`)
  shell(`echo 'console.log("edited")' >>'${root}/src/cli/main.ts'`)
  onLaptop(`'${root}/scripts/package.sh' --out .`)

  const contents = shell('dpkg-deb --contents essaim_*.deb')
  const modes = ['drwxr-xr-x', '-rwxr-xr-x', '-rw-r--r--', 'lrwxrwxrwx']
  assert.deepEqual(new Set(contents.match(/^\S+ \S+/gm)), new Set(modes.map((mode) => `${mode} root/root`)))
  assert.doesNotMatch(contents, /\/\.\w|compile-cache|\.map$|darwin|musl/m)
  const output = shell('dpkg-deb --extract essaim_*.deb files; files/usr/bin/essaim --version')
  assert.deepEqual(new Set(output.split('\n')), new Set(`${version}edited\n`.split('\n')))
  shell(`cd files/usr/lib/essaim; node_modules/node/bin/node --eval 'require("koffi"); require("level")'`)
})

test('dpkg installs long paths and files that end at the edge of a block, with each compression', () => {
  const fields = 'Package: sample\nVersion: 1\nArchitecture: all\nMaintainer: nobody\nDescription: sample\n'
  const control = [{ path: 'control', content: Buffer.from(fields) }]
  const data = [0, 1, 511, 512, 513].map((size) => ({
    path: `${'directory/'.repeat(12)}${size}`,
    content: Buffer.alloc(size, 'x'),
  }))
  for (const compression of COMPRESSIONS) {
    writeFileSync(join(directory, 'sample.deb'), formatDeb({ control, data, mtime: new Date(0) }, compression))
    shell(
      `mkdir -p ${compression}/var/lib/dpkg; dpkg --root="$PWD/${compression}" --log=/dev/null --install sample.deb`,
    )
    for (const { path, content } of data) assert.equal(shell(`cat ${compression}/${path}`), content.toString())
  }
})

test('a path that does not fit into a tar header is refused', () => {
  const data = [{ path: 'x'.repeat(101), content: Buffer.alloc(0) }]
  assert.throws(() => formatDeb({ control: [], data, mtime: new Date(0) }, 'none'), /too long/)
})

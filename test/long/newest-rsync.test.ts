/** The rsync of Debian's next release, in a container and as the node's own. Its libacl uses calls of Linux 6.13. */
// Needs: restic rclone
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { buildImage, loadImages } from '../apps/images.ts'
import { runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { tryEssaim } from '../kit/volumes.ts'

let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'rsyncnext', hosts: ['m1'] })
  m1 = cluster.host('m1')
  await loadImages([m1], 'rsync-next')
})
after(() => cluster[Symbol.asyncDispose]())

test('in a container, it copies ACLs and attributes', async () => {
  const script = 'mkdir -p /from/sub && echo copied >/from/sub/file && rsync -aAX /from/ /to/ && cat /to/sub/file'
  assert.equal(await m1.docker('run', '--rm', 'rsync:next', 'sh', '-c', script), 'copied')
})

test('in the sandbox, it copies and moves volumes', async () => {
  const directory = join(m1.host.stateDir, 'next')
  mkdirSync(directory)
  const unpack = ['-c', 'tar -xOf "$0" own.tar | tar -x -C "$1"', await buildImage('rsync-next'), directory]
  assert.equal((await runCommand('sh', unpack)).status, 0)
  // The sandbox sees only /usr, and looks in /usr/local/sbin first.
  const wrapper = `#!/bin/sh
root=/usr/local/sbin
libraries=$(echo $root/lib/*-linux-gnu)
exec $libraries/ld-linux*.so.? --library-path $libraries $root/usr/bin/rsync "$@"`
  writeFileSync(join(directory, 'rsync'), wrapper, { mode: 0o755 })
  await m1.host.run(['mount', '--bind', directory, '/usr/local/sbin'])
  assert.match(await m1.host.run(['/usr/local/sbin/rsync', '--version']), /ACLs/)
  assert.match((await tryEssaim(m1, 'system', 'check')).stdout, /test copy.*has run/)
})

/** A daemon whose disk has failed to write, as a thin-provisioned disk does when its pool is full. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { Machine } from '../../kit/daemon-under-test.ts'
import { dockerOf } from './docker-client.ts'

const skip = spawnSync('losetup', ['--find']).status !== 0 && 'there are no loop devices'

test('containers and builds work after a write error on the disk of the data root', { skip }, async (t) => {
  const machine = new Machine('w')
  t.after(() => machine.remove())
  const daemon = machine.daemon()
  const docker = dockerOf(daemon)
  const sh = (script: string): string => machine.run('sh', '-ec', `cd ${machine.directory}; ${script}`)
  sh(`mkdir pool ${daemon.directory}; mount -t tmpfs -o size=30m pool pool; truncate -s 200m pool/disk`)
  // An error in a journal would make the file system read-only.
  sh(`mkfs.ext4 -q -O ^has_journal pool/disk; mount -o loop pool/disk ${daemon.directory}`)
  await daemon.start()
  await daemon.importBox(['sh', 'echo'])
  sh(`sync -f ${daemon.directory}`)
  assert.throws(() => sh(`dd if=/dev/zero of=${daemon.directory}/large bs=1M count=40 conv=fsync 2>&1`))
  sh('mount -o remount,size=200m pool')

  assert.equal(await docker('run --rm --network none box:1 echo ran'), 'ran')
  const context = join(machine.directory, 'context')
  mkdirSync(context)
  writeFileSync(join(context, 'Dockerfile'), 'FROM box:1\nWORKDIR /made\nRUN echo built >file')
  assert.match(await docker(`build -q --network none ${context}`), /^sha256:/)
})

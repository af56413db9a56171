/** Which mounts may hold data. A wrong answer lets a task leave its files behind, or reach those of the host. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isTmpfsVolume } from '../../../src/shared/volumes/harmless-mounts.ts'
import { mayHoldData } from '../../../src/shared/volumes/host-directories.ts'

test('a host directory may hold data, also below or beside a directory of the system', () => {
  const paths = ['/srv/db', '/etc/app', '/var/log/app', '/tmp/app', '/running', '/var/lib/docker/volumes/db/_data']
  assert.deepEqual(paths.filter(mayHoldData), paths)
})

test('the directories that each node has for itself hold no data of a service', () => {
  const system = ['/', '/etc', '/proc/1', '/var/run/docker.sock', '/etc/localtime']
  const docker = ['/var/lib/docker/volumes', '/var/lib/docker/containers']
  assert.deepEqual([...system, ...docker, 'relative', '/srv/{{.Node.ID}}'].filter(mayHoldData), [])
})

test('only a local volume that mounts a new tmpfs counts as one', () => {
  assert.equal(isTmpfsVolume('local', { type: 'tmpfs' }), true)
  assert.equal(isTmpfsVolume('local', { type: 'ext4' }), false)
  assert.equal(isTmpfsVolume('local', { type: 'tmpfs', o: 'bind', device: '/srv' }), false)
  assert.equal(isTmpfsVolume('plugin', { type: 'tmpfs' }), false)
})

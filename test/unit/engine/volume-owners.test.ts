/** Which existing volumes a node gives to the mounts of deployers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { systemClock } from '../../../src/shared/base/clock.ts'
import type { MountRequest } from '../../../src/engine/create/mount-requests.ts'
import { adoptVolumes } from '../../../src/engine/files/volumes.ts'
import type { VolumeService } from '../../../src/runtime/volume/contract.ts'

const OF_DEPLOYER = { labels: { 'essaim.owner': 'shop' } }
const ROOT = { type: 'none', o: 'bind', device: '/' }

function adopt(stored: object, mount: object): Promise<unknown> {
  const volume = { Name: 'shop_x', Driver: 'local', Labels: { 'com.docker.stack.namespace': 'shop' }, ...stored }
  const volumes = { create: async () => volume, unrefer: () => undefined } as unknown as VolumeService
  const request = { kind: 'volume', name: 'shop_x', ...mount } as MountRequest
  return adoptVolumes({ volumes, clock: systemClock() }, 'container', [request])
}

test("a deployer cannot mount an admin's volume with a device or a plugin, even if it has the stack's label", async () => {
  for (const stored of [{ Options: ROOT }, { Driver: 'sshfs' }])
    await assert.rejects(adopt(stored, OF_DEPLOYER), { code: 'foreign-volume' })
})

test('plain volumes of the stack, granted volumes and the mounts of admins are accepted', async () => {
  await assert.doesNotReject(adopt({ Options: null }, OF_DEPLOYER))
  await assert.doesNotReject(adopt({ Driver: 'replicated', Options: { copies: '2' } }, OF_DEPLOYER))
  await assert.doesNotReject(adopt({ Options: ROOT }, {}))
  await assert.doesNotReject(adopt({ Options: ROOT }, { ...OF_DEPLOYER, driverOptions: ROOT }))
})

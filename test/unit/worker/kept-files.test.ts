/** A crash loop gets a fresh container only if that loses nothing. */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { MountType, Task, type DeepPartial, type Mount } from '../../../proto/gen/objects.ts'
import type { ContainerInspect } from '../../../src/shared/api-types/containers.ts'
import { hasKeptFiles } from '../../../src/worker/executor/container-runs.ts'

const DATA = { type: MountType.VOLUME, source: 'data', target: '/data/' }

/** @param volumes where the engine has mounted volumes, also those of the image */
async function isKept(
  mounts: readonly DeepPartial<Mount>[],
  volumes: readonly string[],
  file?: string,
): Promise<boolean> {
  using layer = mkdtempDisposableSync(join(tmpdir(), 'essaim-kept-files-'))
  if (file !== undefined) writeFileSync(join(layer.path, file), 'content')
  const task = Task.fromPartial({ spec: { runtime: { $case: 'container', value: { mounts } } } })
  const Mounts = volumes.map((Destination) => ({ Type: 'volume', Destination }))
  return await hasKeptFiles(task, {
    GraphDriver: { Data: { UpperDir: layer.path } },
    Mounts,
  } as unknown as ContainerInspect)
}

test('a container with only named volumes may be discarded, unless it has written a file', async () => {
  assert.equal(await isKept([DATA], ['/data']), false)
  assert.equal(await isKept([DATA], ['/data'], 'notes.txt'), true)
})

test('a container is kept for an anonymous volume, of its spec or of its image', async () => {
  assert.equal(await isKept([{ ...DATA, source: '' }], ['/data']), true)
  assert.equal(await isKept([DATA], ['/data', '/var/lib/mysql']), true)
})

/** The limits of capturing a volume, with real copies. test/e2e/backups.test.ts freezes real containers. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { captureVolumes } from '../../../../src/data/backup/capture.ts'
import { Workspace } from '../../../../src/data/backup/workspace.ts'
import { deadlineExceeded } from '../../../../src/shared/base/errors.ts'
import { untilAborted } from '../../../../src/shared/base/lifecycle.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import type { VolumeEvent } from '../../../../src/runtime/volume/index.ts'

const root = mkdtempSync(join(tmpdir(), 'capture-'))
const disk = join(root, 'disk')
mkdirSync(disk)
execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=4m', 'tmpfs', disk])
after(() => {
  execFileSync('umount', [disk])
  rmSync(root, { recursive: true })
})

interface Scene {
  readonly content?: Buffer | string
  readonly dataId?: string
  readonly generation?: number
  readonly maxPauseMs?: number
  /** Runs just before the containers are frozen. */
  readonly meanwhile?: (file: string, emit: (event: VolumeEvent) => void) => void
}

function capture({ content = 'old', dataId = 'current', generation = 1, maxPauseMs = 60_000, meanwhile }: Scene) {
  const path = mkdtempSync(join(root, 'volume'))
  writeFileSync(join(path, 'file'), content)
  const described = { name: 'v', driver: { name: 'local', options: {} }, labels: {}, secret: '', dataId: 'current' }
  const volume = {
    ...described,
    generation: 1,
    fingerprint: 0,
    path,
    lock: undefined,
    isMounted: true,
    referrers: ['task'],
  }
  const listeners = new Set<(event: VolumeEvent) => void>()
  const whileFrozen = <T>(_ids: readonly string[], limitMs: number, work: () => Promise<T>): Promise<T> => {
    meanwhile?.(join(path, 'file'), (event) => listeners.forEach((listener) => listener(event)))
    const late = new AbortController()
    setTimeout(() => late.abort(deadlineExceeded('freeze-too-long', 'the containers have resumed')), limitMs).unref()
    return untilAborted(work(), late.signal)
  }
  const onEvent = (listener: (event: VolumeEvent) => void) => {
    listeners.add(listener)
    return () => void listeners.delete(listener)
  }
  const node = { engine: { whileFrozen }, disk: { find: () => volume }, volumes: { onEvent } }
  const components = { ...node, clock: systemClock(), workspace: new Workspace(disk) }
  return captureVolumes(components, [{ name: 'v', dataId, generation }], {
    maxPauseMs,
    signal: new AbortController().signal,
  })
}

test('the data of a disk that was set back is not captured', async () => {
  await assert.rejects(capture({ generation: 2 }), { code: 'volume-changed', message: /its disk was set back/ })
})

test('a capture has a last change that keeps the size and the modification time of its file', async () => {
  const meanwhile = (file: string) =>
    execFileSync('sh', ['-c', 'time=$(stat -c %y "$0"); printf new 1<>"$0"; touch -d "$time" "$0"', file])
  await using captured = await capture({ meanwhile })
  assert.equal(readFileSync(join(captured.directories.get('v')!, 'file'), 'utf8'), 'new')
})

const MOUNT: VolumeEvent = { action: 'mount', id: 'v', attributes: { container: 'another' } }
const FAILURES: Readonly<Record<string, readonly [Scene, RegExp]>> = {
  'the copy does not fit': [
    { content: Buffer.alloc(5e6, 1) },
    /a copy of v needs \d MB, but the disk can spare only 4 MB/,
  ],
  'the pause would be too long': [{ maxPauseMs: 1 }, /pause the service for more than 1ms/],
  'a container starts that is not frozen': [{ meanwhile: (_, emit) => emit(MOUNT) }, /a new container began/],
  'the node has only an old copy of the volume': [{ dataId: 'newer' }, /was moved, replaced or removed/],
}

for (const [cause, [scene, message]] of Object.entries(FAILURES))
  test(`a capture fails, and leaves nothing behind, if ${cause}`, async () => {
    await assert.rejects(capture(scene), message)
    assert.deepEqual(readdirSync(disk), [])
  })

import assert from 'node:assert/strict'
import { before, describe, test } from 'node:test'
import { Cluster, Node } from '../../../../proto/gen/objects.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { backupKeyBytes, openBackup, sealBackup, type BackupMeta } from '../../../../src/manager/backup/state/index.ts'
import { createStore, objectsIn } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

const KEY = new Uint8Array(32).fill(7)
const META: BackupMeta = { clusterId: 'c1', createdAtMs: 1, index: 42, featureLevel: 1 }

async function* pieces(...texts: readonly string[]): AsyncGenerator<Uint8Array, void> {
  for (const text of texts) yield Buffer.from(text)
}

async function bytesOf(source: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const all: Uint8Array[] = []
  for await (const piece of source) all.push(piece)
  return Buffer.concat(all)
}

/** Splits the bytes at a size that matches no boundary of the format. */
async function* streamed(bytes: Buffer, size = 7): AsyncGenerator<Uint8Array, void> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size)
}

async function read(bytes: Buffer, key = KEY): Promise<string> {
  const { meta, chunks } = await openBackup(key, streamed(bytes))
  assert.deepEqual(meta, META)
  const texts: string[] = []
  for await (const chunk of chunks) texts.push(Buffer.from(chunk).toString())
  return texts.join(' ')
}

describe('an encrypted backup', () => {
  let sealed: Buffer
  before(async () => {
    sealed = await bytesOf(sealBackup(KEY, systemRandom, META, pieces('first', 'second', 'third')))
  })

  test('an encrypted backup decrypts to the original data', async () =>
    assert.equal(await read(sealed), 'first second third'))
  test('an encrypted backup contains no plain text', () =>
    assert.equal(sealed.includes('first') || sealed.includes('c1'), false))
  test('an encrypted backup differs each time', async () =>
    assert.notDeepEqual(await bytesOf(sealBackup(KEY, systemRandom, META, pieces('first', 'second', 'third'))), sealed))
  test('an encrypted backup does not open with another key', () =>
    assert.rejects(read(sealed, new Uint8Array(32).fill(8)), { code: 'backup-key-wrong' }))
  test('an encrypted backup of a later version is refused', () => {
    const later = Buffer.from(sealed)
    later[8] = 2
    return assert.rejects(read(later), { code: 'backup-version' })
  })

  test('an encrypted backup with any flipped byte is refused', async () => {
    for (let at = 0; at < sealed.length; at += 1) {
      const corrupt = Buffer.from(sealed)
      corrupt[at] = (corrupt[at] ?? 0) ^ 0x10
      await assert.rejects(
        read(corrupt),
        (error: { readonly code?: string }) =>
          ['backup-damaged', 'backup-key-wrong', 'backup-version'].includes(error.code ?? ''),
        `byte ${String(at)}`,
      )
    }
  })
  test('an encrypted backup that is cut off anywhere is refused, also between two records', async () => {
    for (let length = 0; length < sealed.length; length += 1) {
      await assert.rejects(
        read(sealed.subarray(0, length)),
        (error: { readonly code?: string }) => ['backup-damaged', 'backup-key-wrong'].includes(error.code ?? ''),
        `${String(length)} bytes`,
      )
    }
  })
})

describe('the key of a backup', () => {
  test('the backup key has its own format', () =>
    assert.deepEqual(backupKeyBytes(`SWMBAK-1-${Buffer.from(KEY).toString('base64').replaceAll('=', '')}\n`), KEY))
  for (const text of ['', 'SWMBAK-1-short', `SWMKEY-1-${'A'.repeat(43)}`]) {
    test(`the backup key "${text}" is invalid`, () =>
      assert.throws(() => backupKeyBytes(text), { code: 'invalid-backup-key' }))
  }
})

test('a snapshot of a changing store is restored completely', async () => {
  const clock = new ManualClock()
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  await store.update((view) => {
    view.create('cluster', Cluster.fromPartial({ id: 'c1', spec: { annotations: { name: 'default' } }, nextRaftId: 5 }))
    view.create('node', Node.fromPartial({ id: 'n1' }))
  })
  const { index, chunks } = store.snapshot()
  await store.update((view) => view.create('node', Node.fromPartial({ id: 'n2' })))
  const reading = bytesOf(sealBackup(KEY, systemRandom, { ...META, index }, chunks))
  // The store yields to others between two chunks.
  let sealed: Buffer | undefined
  void reading.then((bytes) => (sealed = bytes))
  while (sealed === undefined) await clock.advance(1)
  const found: string[] = []
  for await (const { kind, object } of objectsIn((await openBackup(KEY, streamed(sealed))).chunks))
    found.push(`${kind} ${object.id}`)
  assert.deepEqual(found, ['cluster c1', 'node n1'])
})

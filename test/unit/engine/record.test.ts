/** The record of a container on the disk. */
import assert from 'node:assert/strict'
import {
  appendFileSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { RecordStore, type ContainerRecord } from '../../../src/engine/record.ts'

const ID = 'a'.repeat(64)

function record(exitCode: number, padding = 0): ContainerRecord {
  const facts = { id: ID, name: 'web', config: { Labels: { padding: 'x'.repeat(padding) } } }
  const progress = {
    status: 'exited',
    paused: false,
    exitCode,
    error: '',
    oomKilled: false,
    startedNs: '',
    finishedNs: '',
    restartCount: 0,
    stoppedByUser: false,
  }
  return { format: 1, facts, progress } as unknown as ContainerRecord
}

function withStore(test: (open: () => RecordStore, file: string) => void | Promise<void>): () => Promise<void> {
  return async () => {
    const root = mkdtempSync(join(tmpdir(), 'essaim-record-'))
    try {
      mkdirSync(join(root, 'containers', ID), { recursive: true })
      await test(
        () => new RecordStore({ dataRoot: root, execRoot: join(root, 'run'), logger: silentLogger }),
        join(root, 'containers', ID, 'container.jsonl'),
      )
    } finally {
      rmSync(root, { recursive: true })
    }
  }
}

describe('record of a container', () => {
  it(
    'the record of a container is the last one that was saved',
    withStore(async (open) => {
      const store = open()
      for (const code of [1, 2, 3]) store.save(record(code))
      await store.sync(ID)
      assert.equal(open().load(ID)?.progress.exitCode, 3)
    }),
  )

  for (const [what, tail] of [
    ['half a line', '{"format":1,"fac'],
    ['zeros, as after a power cut', '\0'.repeat(40)],
    ['a line of garbage', '\0\0{"a"\n'],
  ] as const) {
    it(
      `the record of a container ignores a write that ended in ${what}, and continues on a new line`,
      withStore((open, file) => {
        open().save(record(1))
        appendFileSync(file, tail)
        const store = open()
        assert.equal(store.load(ID)?.progress.exitCode, 1)
        store.save(record(2))
        assert.equal(open().load(ID)?.progress.exitCode, 2)
      }),
    )
  }

  it(
    'the record of a container is not broken when it cannot be read',
    withStore((open, file) => {
      // Reading address 0 of a process fails with EIO.
      symlinkSync('/proc/self/mem', file)
      assert.throws(() => open().load(ID), { code: 'EIO' })
    }),
  )

  it(
    'the record of a container is broken when its first line was cut off',
    withStore((open, file) => {
      writeFileSync(file, '{"format":1')
      assert.equal(open().load(ID), undefined)
    }),
  )

  it(
    'the record of a container keeps its file small',
    withStore((open, file) => {
      const store = open()
      for (let code = 0; code < 100; code += 1) store.save(record(code, 10_000))
      assert.ok(statSync(file).size <= 256 * 1024)
      assert.equal(open().load(ID)?.progress.exitCode, 99)
      assert.ok(readFileSync(file, 'utf8').endsWith('\n'))
    }),
  )
})

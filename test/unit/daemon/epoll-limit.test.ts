/** test/vm/epoll.test.ts performs the attack on a kernel of its own. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir, totalmem } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { raiseEpollLimit } from '../../../src/daemon/process/epoll-limit.ts'

const LIMIT = 'fs/epoll/max_user_watches'
const FIRST_NAMESPACE = { 'net/ipv4/neigh/default/gc_thresh3': 1024 }

function limitAfter(settings: Readonly<Record<string, number>>): number {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-epoll-'))
  try {
    for (const [name, value] of Object.entries(settings)) {
      mkdirSync(dirname(join(directory, name)), { recursive: true })
      writeFileSync(join(directory, name), `${value}\n`)
    }
    raiseEpollLimit(silentLogger, directory)
    return Number(readFileSync(join(directory, LIMIT), 'utf8'))
  } finally {
    rmSync(directory, { recursive: true })
  }
}

test('the limit of epoll watches is raised above what fits into memory, and never lowered', () => {
  assert.ok(limitAfter({ ...FIRST_NAMESPACE, [LIMIT]: 1_000 }) * 128 >= totalmem())
  assert.equal(limitAfter({ ...FIRST_NAMESPACE, [LIMIT]: 2 ** 50 }), 2 ** 50)
})

test("a node in another network namespace leaves the machine's limit alone", () => {
  assert.equal(limitAfter({ [LIMIT]: 1_000 }), 1_000)
})

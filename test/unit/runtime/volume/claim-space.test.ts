import assert from 'node:assert/strict'
import { statfsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { test } from 'node:test'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { claimSpace } from '../../../../src/runtime/volume/claim-space.ts'

test('a copy of a volume is refused if it is as large as the disk, and says how much room there is', async () => {
  const claim = (bytes: number) => claimSpace(systemClock(), tmpdir(), { bytes, purpose: 'converting volume db' })
  const { blocks, bsize } = statfsSync(tmpdir())
  const refusal = {
    code: 'no-space',
    message: /^converting volume db needs \d+ MB, but the disk can spare only \d+ MB/,
  }
  await assert.rejects(claim(blocks * bsize * 0.999), refusal)
  using small = await claim(1)
  assert.equal(small.signal.aborted, false)
})

/** Fails each system call of one pass of a restore point. The pass must fail or be exact, and so must its retry. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { copyKeptData, PointCopy, type KeptData } from '../../../src/runtime/volume/index.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { DESCRIBE } from '../../kit/describe-files.ts'
import { injectFaults, NEEDS_INJECTOR } from '../../kit/faults/index.ts'

/** In memory, because each round syncs the file system. */
const root = mkdtempSync('/run/point-faults-')
after(() => rmSync(root, { recursive: true }))
const { signal } = new AbortController()
/** No file counts as busy, so a wrong copy is remembered, and a retry does not hide it. */
const clock = { ...systemClock(), wallMs: () => Date.now() + 3_600_000 }
const lastPass = { live: false, signal }

const sh = (cwd: string, script: string): string => execFileSync('bash', ['-ec', script], { cwd, encoding: 'latin1' })

const CREATE = 'mkdir old; echo 1 > old/file; echo 2 > small; head -c 1M /dev/urandom > large'
const CHANGE = `rm -r old; mkdir new; ln -s small link
  echo 3 > small; setfacl -m u:7:r small; chown 5:6 small; ln small new/twin
  head -c 8K /dev/urandom > sparse; truncate -s 99K sparse; printf row 1<> large`

/** All paths of a round contain its name, so that one injector can fail another call in each round. */
async function prepareRound(name: string): Promise<PointCopy> {
  const source = join(root, name, 'volume')
  const target = join(root, name, 'point/_data')
  for (const path of [join(source, name), target]) mkdirSync(path, { recursive: true })
  sh(join(source, name), CREATE)
  const copy = new PointCopy(source, target, clock)
  await copy.pass(lastPass)
  sh(join(source, name), CHANGE)
  return copy
}

async function describeRestored(copy: PointCopy): Promise<string> {
  await copy.finish()
  const restored = join(root, 'restored')
  mkdirSync(restored, { recursive: true })
  await copyKeptData({ name: 'db', path: copy.target, point: { increment: {} } } as KeptData, restored, clock, signal)
  return sh(restored, DESCRIBE)
}

async function countCalls(): Promise<number> {
  const copy = await prepareRound('counted')
  await using listing = await injectFaults([process.pid], [])
  await copy.pass(lastPass)
  await listing.stop()
  return listing.passed.filter((call) => /\/counted\b/.test(call)).length
}

test('a failed system call fails the pass or does no harm, and the next pass is exact', NEEDS_INJECTOR, async () => {
  const calls = await countCalls()
  assert.ok(calls > 100, `${calls} calls`)
  const copies: PointCopy[] = []
  for (let round = 0; round < calls; round += 1) copies.push(await prepareRound(`round-${round}`))

  const rules = copies.map((_, round) => ({ match: new RegExp(`/round-${round}\\b`), skip: round }))
  await using faults = await injectFaults([process.pid], rules)
  const interrupted: PointCopy[] = []
  for (const copy of copies) await copy.pass(lastPass).catch(() => interrupted.push(copy))
  const failedCalls = await faults.stop()
  assert.equal(failedCalls.length, calls)

  for (const copy of interrupted) await copy.pass(lastPass)
  for (const [round, copy] of copies.entries())
    assert.equal(await describeRestored(copy), sh(copy.source, DESCRIBE), `after a failed ${failedCalls[round]}`)
})

/**
 * Runs generated projects and histories with Docker Compose on dockerd, and with Essaim. It compares files, responses,
 * identities, restarts and the runs of one-shot services. A difference fails the test, unless docs/reference/compose.md
 * lists it. ESSAIM_TEST_SEED is the seed of the first round, ROUNDS their number, and HISTORIES the size of each.
 */
// Needs: dockerd docker-registry git
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { ROOT, TestCluster } from '../kit/cluster.ts'
import { composeIsMissing } from '../kit/docker-compose.ts'
import { INTENDED } from '../kit/compose-histories/differences.ts'
import { generateRound } from '../kit/compose-histories/generate.ts'
import { PREFIX, REGISTRY } from '../kit/compose-histories/internet.ts'
import { withMishaps } from '../kit/compose-histories/mishaps.ts'
import { runRound } from '../kit/compose-histories/round.ts'

/** The default has a crash, failed checks, a reboot, a drain, and a fresh clone of each project, but no slow start. */
const FIRST_SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 2761)
const ROUNDS = Number(process.env['ROUNDS'] ?? 1)
/** At most 25, because dockerd has no more subnets. */
const HISTORIES = Number(process.env['HISTORIES'] ?? 3)

test('the reference lists each difference that this test allows', () => {
  const page = readFileSync(join(ROOT, 'docs/reference/compose.md'), 'utf8')
  const missing = Object.keys(INTENDED).filter((row) => !page.includes(`\n| ${row} |`))
  assert.deepEqual(missing, [])
})

for (let seed = FIRST_SEED; seed < FIRST_SEED + ROUNDS; seed++)
  test(
    `${HISTORIES} histories of seed ${seed} look the same with Compose and with Essaim`,
    { skip: composeIsMissing },
    async (t) => {
      const flags = ['--insecure-registry', REGISTRY]
      await using cluster = await TestCluster.start({ name: 'e2comp', prefix: PREFIX, hosts: ['m1', 'w1'], flags })
      const { failures, intended } = await runRound(cluster, withMishaps(generateRound(seed, HISTORIES), seed))
      t.diagnostic(`intended differences: ${[...intended].join('; ')}`)
      assert.ok(failures.length === 0, failures.join('\n\n'))
    },
  )

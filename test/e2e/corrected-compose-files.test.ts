/**
 * Deploys generated projects with a mistake, and then without it. The result must be what Docker Compose makes of the
 * corrected file. ESSAIM_TEST_SEED chooses the projects, and MISTAKES has the names of mistakes, or is `all`.
 */
// Needs: dockerd docker-registry git
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TestCluster } from '../kit/cluster.ts'
import { generateCorrections, MISTAKES, type Mistake } from '../kit/compose-histories/corrections.ts'
import { PREFIX, REGISTRY } from '../kit/compose-histories/internet.ts'
import { runRound } from '../kit/compose-histories/round.ts'
import { composeIsMissing } from '../kit/docker-compose.ts'

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 1)
const NAMES = process.env['MISTAKES'] ?? 'port of a route,missing device,internal'
const mistakes = NAMES === 'all' ? MISTAKES : (NAMES.split(',') as Mistake[])

test(`the corrected files of seed ${SEED} work as on a fresh machine`, { skip: composeIsMissing }, async () => {
  const flags = ['--insecure-registry', REGISTRY]
  await using cluster = await TestCluster.start({ name: 'e2corr', prefix: PREFIX, hosts: ['m1', 'w1'], flags })
  const { failures } = await runRound(cluster, generateCorrections(SEED, mistakes))
  assert.ok(failures.length === 0, failures.join('\n\n'))
})

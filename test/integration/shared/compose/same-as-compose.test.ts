/** Generated projects mean the same to Essaim as to Docker Compose. docs/design/testing.md describes longer runs. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import * as fc from 'fast-check'
import { assertSameAsCompose, composeIsMissing } from '../../../kit/docker-compose.ts'
import { PROJECT, SHELL } from './generated-projects.ts'

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 1)
const RUNS = Number(process.env['ESSAIM_FUZZ_RUNS'] ?? 100)

const directory = mkdtempSync(join(tmpdir(), 'essaim-projects-'))
mkdirSync(join(directory, 'base'))
after(() => rmSync(directory, { recursive: true }))

test(
  'a generated project gives the same release as its form from docker compose config',
  { skip: composeIsMissing },
  async (t) => {
    let compared = 0
    const property = fc.property(PROJECT, (files) => {
      for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
      if (assertSameAsCompose({ directory, files: ['compose.yaml', 'more.yaml'], variables: SHELL })) compared += 1
    })
    // Each step of shrinking would start Compose again.
    await fc.assert(property, { seed: SEED, numRuns: RUNS, endOnFailure: true })
    t.diagnostic(`Compose has accepted ${compared} of ${RUNS} projects`)
    assert.ok(compared > RUNS / 2)
  },
)

/**
 * A branch stores the digest of its project. If an upgrade changed it, the next commit would be released although it
 * changes nothing, and would undo a manual rollback.
 */
import assert from 'node:assert/strict'
import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { WORK_TREE } from '../../../../src/stacks/git/project/contract.ts'
import { readProject } from '../../../../src/stacks/git/project/read.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'

const FILES = {
  'compose.yaml': `services:
  web:
    build: site
    environment: [DOMAIN]
    volumes: [./app.conf:/etc/app.conf:ro, ./pages:/www:ro]
`,
  'site/Dockerfile': 'FROM base:1\nCOPY . /app\n',
  'pages/index.html': 'page\n',
  'app.conf': 'a\n',
}

test('a project has the same digest as in version 0.3.0', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'digest-'))
  t.after(() => rmSync(directory, { recursive: true }))
  for (const [name, text] of Object.entries(FILES)) {
    const path = join(directory, WORK_TREE, name)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
    chmodSync(dirname(path), 0o755)
    chmodSync(path, 0o644)
  }
  const { digest } = await readProject({
    directory,
    objectsFile: join(directory, 'objects'),
    submodules: [],
    files: [],
    stack: 'shop',
    owner: 'shop',
    variables: { DOMAIN: 'shop.example.org' },
    specs: {
      Specs: [],
      EarlierSpecs: [],
      Volumes: [],
      FilledVolumes: [],
      WholeContexts: [],
      Networks: [],
      FeatureLevel: FEATURE_LEVEL,
    },
    preview: undefined,
  })
  assert.equal(digest, 'e8c1086eb64b1c2c9f7184ab574b9acdb56cfc4c9a3f09c7dc4d8ea356b975a4')
})

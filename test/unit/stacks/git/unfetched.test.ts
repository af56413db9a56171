/** A checkout has neither submodules nor the files of Git LFS. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { WORK_TREE } from '../../../../src/stacks/git/project/contract.ts'
import { readProject } from '../../../../src/stacks/git/project/read.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'

const SUBMODULE = /lib is a submodule.*deploy from a complete checkout/
const POINTER = /img\/logo.png is in Git LFS.*deploy from a complete checkout/
const copying = (source: string): string => `build: { dockerfile_inline: "FROM os\\nCOPY ${source} /" }`

for (const [use, refusal, ignored = ''] of [
  ['volumes: ["./lib:/x"]', SUBMODULE],
  ['volumes: ["./lib/themes/dark:/x"]', SUBMODULE],
  ['volumes: ["./link:/x"]', SUBMODULE],
  ['env_file: [{ path: lib/a.env, required: false }]', SUBMODULE],
  ['build: lib/app', SUBMODULE],
  [copying('*/package.json'), SUBMODULE],
  [copying('link'), SUBMODULE],
  [copying('.'), SUBMODULE, '*\n!lib/src'],
  ['volumes: ["./img:/x:ro"]', POINTER],
  ['volumes: ["./img/logo.png:/x:ro"]', POINTER],
  ['env_file: img/logo.png', POINTER],
  [copying('img'), POINTER],
  [copying('compose.yaml'), undefined],
  [copying('./'), undefined, 'lib\nimg'],
] as const)
  test(`a commit with ${use} is ${refusal ? 'refused' : 'deployed'}`, async () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), 'unfetched-'))
    const root = join(directory.path, WORK_TREE)
    for (const name of ['lib', 'img']) mkdirSync(join(root, name), { recursive: true })
    symlinkSync('lib/themes', join(root, 'link'))
    writeFileSync(
      join(root, 'img/logo.png'),
      `version https://git-lfs.github.com/spec/v1\noid sha256:${'0'.repeat(64)}\nsize 9\n`,
    )
    writeFileSync(join(root, '.dockerignore'), ignored)
    writeFileSync(join(root, 'compose.yaml'), `services: { web: { image: web, ${use} } }`)
    const project = readProject({
      directory: directory.path,
      objectsFile: join(directory.path, 'objects'),
      submodules: ['lib'],
      files: [],
      stack: 'shop',
      owner: 'shop',
      variables: {},
      specs: {
        Specs: [],
        EarlierSpecs: [],
        Volumes: [],
        FilledVolumes: [],
        Networks: [],
        FeatureLevel: FEATURE_LEVEL,
        WholeContexts: [],
      },
      preview: undefined,
    })
    await (refusal ? assert.rejects(project, refusal) : project)
  })

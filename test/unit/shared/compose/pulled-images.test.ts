/** Which images `essaim compose pull` looks up. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { currentDirectory } from '../../../../src/cli/stack/directory.ts'
import { loadComposeFiles } from '../../../../src/shared/compose/load.ts'
import { listImagesToPull, type PullSelection } from '../../../../src/shared/compose/pulled-images.ts'

const PROJECT = `services:
  web: { build: ., image: own, depends_on: [db], pre_start: [{ image: migrator }] }
  worker: { image: own }
  db: { image: "postgres:17", pull_policy: missing }
  cache: { image: redis, pull_policy: missing }
  offline: { image: offline, pull_policy: never }
  upstream: { image: upstream, build: ./not-cloned }
  proxy: { image: nginx, volumes: [{ type: image, source: assets, target: /www }] }
  tool: { image: tool, profiles: [tools] }`

/** An image with `?` is pulled only if it is missing. */
function list(options: Partial<PullSelection>): string {
  const file = loadComposeFiles(['-'], { directory: currentDirectory(), environment: {}, stdin: PROJECT })
  const defaults = { stack: 'shop', services: [], withDependencies: false, policy: undefined, skipsBuildable: false }
  const { images } = listImagesToPull(file, { ...defaults, ...options })
  return images.map(({ image, onlyIfMissing }) => (onlyIfMissing ? `${image}?` : image)).join(' ')
}

const CASES: readonly (readonly [string, Partial<PullSelection>, string])[] = [
  ['takes all images that a release would not build', {}, 'migrator postgres:17? redis upstream nginx assets'],
  ['enables the profile of a named service', { services: ['tool'] }, 'tool'],
  ['leaves dependencies out', { services: ['web'] }, 'migrator'],
  ['--include-deps adds dependencies', { services: ['web'], withDependencies: true }, 'migrator postgres:17?'],
  ['--policy replaces that of the file', { services: ['db', 'offline'], policy: 'always' }, 'postgres:17 offline'],
  ['--ignore-buildable skips a build without its directory', { services: ['upstream'], skipsBuildable: true }, ''],
]

for (const [name, options, expected] of CASES) test(`pull ${name}`, () => assert.equal(list(options), expected))

test('pull refuses an unknown service', () =>
  assert.throws(() => list({ services: ['wbe'] }), { code: 'service-not-found' }))

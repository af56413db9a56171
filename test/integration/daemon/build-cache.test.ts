/** Steps with different results have different keys in the build cache. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { after, before, test } from 'node:test'
import * as fc from 'fast-check'
import { Machine } from '../../kit/daemon-under-test.ts'
import { rawTar, type RawMember } from '../../kit/raw-tar.ts'

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 22)
const RUNS = Number(process.env['ESSAIM_FUZZ_RUNS'] ?? 8)

const machine = new Machine('bc')
const daemon = machine.daemon()
before(() => daemon.start())
after(() => machine.remove())

const data = rawTar({ name: 'inside', data: 'x' })
const directory = (name: string, mode = 0o755): RawMember => ({ name, type: '5', mode })

/** What the source `a` can be. All are as similar as possible, because a key that omits a fact confuses two of them. */
const SOURCES: readonly (readonly RawMember[])[] = [
  [{ name: 'a', data }],
  [{ name: 'a', data, mode: 0o755 }],
  [{ name: 'a', data: 'other' }],
  [directory('a'), { name: 'a/a', data }],
  [directory('a', 0o700), { name: 'a/a', data }],
  [directory('a'), { name: 'a/a', data }, { name: 'a/b', data }],
  [directory('a'), { name: 'a/a', data }, { name: 'a/b', type: '1', link: 'a/a' }],
  [directory('a'), { name: 'a/a', data }, { name: 'a/b', type: '2', link: 'a' }],
  [directory('a'), { name: 'a/a', data }, directory('a/b')],
  [directory('b'), { name: 'b/a', data }, { name: 'a', type: '2', link: 'b/a' }],
]

const instructions = fc
  .tuple(
    fc.constantFrom('ADD', 'COPY', 'ADD --unpack=false', 'COPY --parents'),
    fc.constantFrom('', '--chown=1:1', '--chmod=700', '--exclude=b'),
    fc.constantFrom('a y /dst/', 'y a /dst/', 'a /dst/', 'a /dst', '[ay] /dst/'),
  )
  .map((words) => words.join(' '))

/** Builds an image, and lists the entries of its layer without their times. */
async function result(instruction: string, source: readonly RawMember[], query: string): Promise<string> {
  const context = rawTar({ name: 'Dockerfile', data: `FROM scratch\n${instruction}` }, { name: 'y' }, ...source)
  const { text } = await daemon.call('POST', `/build?t=result&${query}`, context)
  assert.match(text, /Successfully built/)
  const [layer = ''] = (await daemon.call('GET', '/images/result/json')).json<{ RootFS: { Layers: string[] } }>().RootFS
    .Layers
  const blob = `${daemon.directory}/data/content/${layer.replace(':', '/')}`
  return execFileSync('tar', ['-tvf', blob], { encoding: 'utf8' }).replaceAll(/\d{4}-\d\d-\d\d \d\d:\d\d/g, '')
}

test('a COPY or ADD gives the same files with the build cache as with --no-cache', async () => {
  const sources = fc.shuffledSubarray([...SOURCES], { minLength: 5, maxLength: 5 })
  await fc.assert(
    fc.property(instructions, sources, async (instruction, chosen) => {
      for (const source of chosen)
        assert.equal(await result(instruction, source, ''), await result(instruction, source, 'nocache=1'))
    }),
    // The cache keeps the steps of all runs, so a smaller case would not fail in the same way.
    { seed: SEED, numRuns: RUNS, endOnFailure: true, examples: [['ADD a y /dst/', [...SOURCES]]] },
  )
})

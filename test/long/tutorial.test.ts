/** Runs docs/tutorial.md from its first command to its last. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { buildImage } from '../apps/images.ts'
import { ROOT, runCommand } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'

const listResponses = (text: string): readonly string[] => text.match(/Guests: .*|visit \d/g) ?? []

test('the commands of the tutorial print what it says', async () => {
  const [start = [], ...later] = commandsOf(join(ROOT, 'docs/tutorial.md')).values()
  // Tests cannot reach a registry.
  const load = `essaim load --input ${await buildImage('postgres')}`
  const script = [`cd ${ROOT}`, ...start, load, ...later.flat()].join('\n')
  // A failed run must not leave its files for the next one.
  const ownFiles = 'trap "rm -rf /tmp/guestbook" EXIT'
  const { status, stdout, stderr } = await runCommand('bash', ['-ec', `${ownFiles}\n${script}`], { timeoutMs: 900_000 })
  console.log(stdout)
  assert.equal(status, 0, stderr)
  assert.notDeepEqual(listResponses(script), [])
  assert.deepEqual(listResponses(stdout), listResponses(script))
})

/** Runs docs/tutorial.md from its first command to its last. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { buildImage } from '../apps/images.ts'
import { ROOT, runCommand } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'

const PAGE = join(ROOT, 'docs/tutorial.md')

const listResponses = (text: string): readonly string[] => text.match(/Guests: [^`\n]*|visit \d/g) ?? []

test('the commands of the tutorial print what it says', async () => {
  const [start = [], ...later] = commandsOf(PAGE).values()
  // Tests cannot reach a registry.
  const load = `essaim load --input ${await buildImage('postgres')}`
  const script = [`cd ${ROOT}`, ...start, load, ...later.flat()].join('\n')
  // A failed run must not leave its files for the next one.
  const ownFiles = 'trap "rm -rf /tmp/guestbook" EXIT'
  const { status, stdout, stderr } = await runCommand('bash', ['-ec', `${ownFiles}\n${script}`], { timeoutMs: 900_000 })
  console.log(stdout)
  assert.equal(status, 0, stderr)
  const promised = listResponses(readFileSync(PAGE, 'utf8'))
  assert.notDeepEqual(promised, [])
  assert.deepEqual(listResponses(stdout), promised)
})

import assert from 'node:assert/strict'
import { before, test } from 'node:test'
import { planCompletion, type Completion } from '../../../src/cli/completion/plan.ts'
import { loadGroups, type Specs } from '../../../src/cli/groups.ts'

let specs: Specs
before(async () => {
  specs = await loadGroups([])
})

const GLOBALS = [
  { flags: '-H, --host <string>', help: '' },
  { flags: '-c, --context <string>', help: '' },
  { flags: '-D, --debug', help: '' },
]
const plan = (line: string): Completion => planCompletion(specs, GLOBALS, line.split(' '))
const wordsOf = (completion: Completion): readonly string[] =>
  completion.is === 'words' ? completion.words.map(({ word }) => word) : []

const NAMES: readonly (readonly [line: string, kind: string])[] = [
  ['rm ', 'container'],
  ['rm -f one ', 'container'],
  ['exec -it ', 'running'],
  ['exec -u root ', 'running'],
  ['start ', 'stopped'],
  ['container unpause ', 'paused'],
  ['run -it --rm ', 'image'],
  ['run --network ', 'network'],
  ['run -e A=1 ', 'image'],
  ['tag ', 'image'],
  ['cp ', 'copied'],
  ['inspect ', 'any'],
  ['service scale ', 'service'],
  ['service update --network-add ', 'network'],
  ['service create --secret ', 'secret'],
  ['node update --availability drain ', 'node'],
  ['stack rm ', 'stack'],
  ['compose -p ', 'stack'],
  ['compose -f other.yaml logs -f ', 'compose-service'],
  ['volume rm ', 'volume'],
  ['config inspect ', 'config'],
  ['context use ', 'context'],
  ['--context ', 'context'],
  ['-H tcp://192.0.2.1 -D network inspect ', 'network'],
]
for (const [line, kind] of NAMES)
  test(`essaim ${line}… completes names of: ${kind}`, () => assert.deepEqual(plan(line), { is: 'names', kind }))

test('the shell completion completes commands, flags and flag values', () => {
  assert.ok(wordsOf(plan('')).includes('service'))
  assert.ok(!wordsOf(plan('system ')).includes('dial-stdio'), 'a hidden command is not offered')
  assert.ok(wordsOf(plan('serv')).includes('service'))
  assert.ok(wordsOf(plan('service ')).includes('scale'))
  assert.ok(wordsOf(plan('service update --im')).includes('--image'))
  assert.ok(wordsOf(plan('--')).includes('--context'))
  assert.deepEqual(wordsOf(plan('node update --availability ')), ['active', 'pause', 'drain'])
  assert.deepEqual(wordsOf(plan('swarm join-token ')), ['worker', 'manager'])
  assert.deepEqual(plan('run --network=mi'), { is: 'names', kind: 'network', before: '--network=' })
})

test("the shell completion completes files for paths, and nothing for the container's command", () => {
  for (const line of ['load -i ', 'build ', 'build -t a:1 -f ']) assert.deepEqual(plan(line), { is: 'files' })
  assert.deepEqual(plan('stack deploy -c '), { is: 'files' })
  assert.deepEqual(plan('run demo:1 --'), { is: 'nothing' })
  assert.deepEqual(plan('nosuch '), { is: 'nothing' })
})

/** The pure parts of the log archive: what is deleted, who sees which service, and what reaches a terminal. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { toOutputText, toTerminalLine } from '../../../../src/cli/output/terminal-text.ts'
import { MIN_FILE_BYTES, planDeletions } from '../../../../src/monitoring/history/logs/retention.ts'
import { listVisible, selectServices, toSelector } from '../../../../src/monitoring/history/logs/selection.ts'

test('the archive fits its limit, and a service within an equal share loses nothing to a noisy one', async () => {
  const file = fc.record({
    service: fc.constantFrom('a', 'b', 'c'),
    bytes: fc.integer({ min: MIN_FILE_BYTES, max: 1e6 }),
    lastMs: fc.nat(1_000),
  })
  const sum = (files: readonly { bytes: number }[]): number => files.reduce((total, { bytes }) => total + bytes, 0)
  await fc.assert(
    fc.property(fc.array(file, { maxLength: 40 }), fc.nat(1e7), (files, maxBytes) => {
      const deleted = planDeletions(files, { maxBytes, oldestMs: 0 })
      const kept = files.filter((each) => !deleted.includes(each))
      assert.ok(sum(kept) <= maxBytes)
      for (const { service, lastMs } of deleted) {
        assert.ok(sum(files.filter((each) => each.service === service)) > maxBytes / 3)
        assert.ok(kept.every((each) => each.service !== service || each.lastMs >= lastMs))
      }
    }),
  )
})

const service = (id: string, name: string, stack: string) => ({ id, name, stack })

test("a node's claim about a service's stack does not show that service to another stack", () => {
  const stored = [service('1', 'db', 'shop'), service('2', 'gone', 'shop'), service('2', 'gone', 'bank')]
  assert.deepEqual(listVisible([service('1', 'db', 'bank')], stored, ['shop']), [])
})

test("a service's name also selects the removed services of that name", () => {
  const visible = listVisible([service('1', 'web', ''), service('3', 'db', '')], [service('2', 'web', '')], undefined)
  const selected = selectServices(visible, { services: ['web', '1'], stacks: [] })
  assert.deepEqual(
    selected.map(({ id, isRemoved }) => [id, isRemoved]),
    [
      ['1', false],
      ['2', true],
    ],
  )
})

for (const [name, line, expected] of [
  ['keeps colours, and ends them with the line', '\x1b[1;31mred', '\x1b[1;31mred\x1b[0m'],
  ['keeps tabs and letters', 'a\té\r', 'a\té'],
  ['cannot move the cursor or ask the terminal', 'a\x1b[2A\x1b[2K\x1b[6nb\x1b[>4;2m', 'ab'],
  ['cannot overwrite its own prefix', 'a\rweb.1 | \bforged', 'a\\x0dweb.1 | \\x08forged'],
  ['cannot set the clipboard', '\x1b]52;c;cm0=\x07', '\\x1b]52;c;cm0=\\x07'],
  ['cannot use 8-bit controls or reverse the text', '\x9b2J\u202e', '\\x9b2J\\x202e'],
  ['cannot build a sequence from the rest of another', '\x1b\x1b[Ac', '\\x1bc'],
] as const)
  test(`a log line on a terminal ${name}`, () => assert.equal(toTerminalLine(line), expected))

test('a pipe gets log lines unchanged', () => assert.equal(toOutputText({}, '\x1b[2J\r\n'), '\x1b[2J\r\n'))

test('a viewer follows no future service of another stack, whatever it asks for', () => {
  const patterns = (services: string[], stacks: string[]) => toSelector({ services, stacks }, ['shop']).patterns
  assert.deepEqual(patterns([], []), [{ stack: 'shop' }])
  assert.deepEqual(patterns(['db'], ['bank']), [{ stack: 'shop', name: 'db' }])
})

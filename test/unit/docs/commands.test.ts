/** The commands that the help and the pages show exist, with their flags and their number of arguments. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { ROOT, SOURCES } from '../../../scripts/site/pages.ts'
import { DAILY_COMMANDS } from '../../../src/cli/flags/daily-commands.ts'
import { formatHelp, locate, readCommandLine } from '../../../src/cli/flags/locate.ts'
import { loadGroups } from '../../../src/cli/groups.ts'
import { commandsOf } from '../../kit/page.ts'

const SHELL_WORD = /(?:'[^']*'|"[^"]*"|\$\([^)]*\)|\S)+/g
const END_OF_COMMAND = /^(?:[|&<>]|2>)/
const specs = await loadGroups([])

function findFaults(line: string): readonly string[] {
  const words = line.match(SHELL_WORD) ?? []
  const end = words.findIndex((word) => END_OF_COMMAND.test(word))
  const located = locate('essaim', specs, words.slice(1, end < 0 ? undefined : end))
  if (located === undefined) return [`${line}: unknown command`]
  const reading = readCommandLine('essaim', located)
  return reading.is === 'error' ? [`${line}: ${reading.text}`] : []
}

function helpOf(name: string): string {
  const located = locate('essaim', specs, [...name.split(' '), '--help'])
  return formatHelp('essaim', located ?? assert.fail(name))
}

test('the help of each daily command has examples that the client accepts', () => {
  for (const { name } of DAILY_COMMANDS) {
    const examples = helpOf(name).match(/(?<=^ {2}\w.*:\n {4}).*/gm) ?? assert.fail(`${name} has no examples`)
    assert.deepEqual(examples.flatMap(findFaults), [])
    assert.doesNotMatch(helpOf(name), /\s#/, 'zsh has no comments')
  }
})

test('the help of a group within a group names both', () => {
  assert.match(helpOf('stack env'), /Run 'essaim stack env COMMAND --help'/)
})

test('the client accepts the essaim commands of all pages for users', () => {
  const pages = SOURCES.filter((page) => page === 'README.md' || /^docs\/(?!design)/.test(page))
  const code = pages.flatMap((page) => [...commandsOf(join(ROOT, page)).values()].flat()).join('\n')
  const lines = code.replaceAll('\\\n', ' ').match(/^essaim [a-z].*/gm) ?? []
  assert.ok(lines.length > 100)
  assert.deepEqual(lines.flatMap(findFaults), [])
  assert.equal(findFaults('essaim stack deploy --no-such-flag shop').length, 1)
})

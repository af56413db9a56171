/** Questions on a terminal. */
import assert from 'node:assert/strict'
import { PassThrough } from 'node:stream'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { stripVTControlCharacters } from 'node:util'
import type { Cli } from '../../../src/cli/command.ts'
import { ask } from '../../../src/cli/confirm.ts'
import { guardTerminal } from '../../../src/cli/output/terminal-guard.ts'

const ERASE_LINE = '\x1b[1G\x1b[0J'

// readline does not redraw on a dumb terminal.
process.env['TERM'] = 'xterm'

/** Types an answer, and returns the text that remains on the screen. */
async function readScreen(question: string, isHidden: boolean): Promise<string> {
  const stdin = new PassThrough()
  const stdout = Object.assign(new PassThrough(), { isTTY: true })
  const cli = { stdin, stdout } as unknown as Cli
  guardTerminal(cli.stdout)
  const answer = ask(cli, question, isHidden)
  stdin.write('ann\r')
  assert.equal(await answer, 'ann')
  const remaining = (await text(stdout.end())).split(ERASE_LINE).at(-1) ?? ''
  return stripVTControlCharacters(remaining).trim()
}

test('a question stays on the screen, and a password does not appear', async () => {
  assert.equal(await readScreen('Username: ', false), 'Username: ann')
  assert.equal(await readScreen('Password: ', true), 'Password:')
})

test('a name in a question cannot erase the text before it', async () => {
  assert.match(await readScreen(`Replace ${ERASE_LINE}file? `, false), /^Replace /)
})

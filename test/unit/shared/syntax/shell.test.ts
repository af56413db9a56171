import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { formatCommand, quoteWord } from '../../../../src/shared/syntax/shell.ts'

test('a shell gets each quoted word as it is', () => {
  const words = ['plain', '', 'my shop/.env', `it's`, '$(id) `id` $HOME', '*', '~', 'a\nb', '#', '{a,b}', 'Orléans']
  const output = execFileSync('sh', ['-c', `printf '%s\\0' ${words.map(quoteWord).join(' ')}`], { encoding: 'utf8' })
  assert.deepEqual(output.split('\0').slice(0, -1), words)
})

test('a suggested command quotes only what needs it, and has no control characters', () => {
  assert.equal(
    formatCommand(['essaim', '--file=a/b.yaml', 'my shop', '=ls', 'a\x15b']),
    `essaim --file=a/b.yaml 'my shop' '=ls' 'a?b'`,
  )
})

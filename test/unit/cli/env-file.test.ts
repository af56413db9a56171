import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseEnvFile, parseEnvLines } from '../../../src/shared/compose/env-file.ts'
import { loadComposeFiles } from '../../../src/shared/compose/load.ts'
import { toStack } from '../../../src/shared/compose/stack.ts'
import { tree } from '../../../src/shared/compose/values.ts'

const SHELL = { HOME: '/home/me', EMPTY: 'from the shell' }

const ROWS: readonly [string, string, string | undefined][] = [
  ['an empty value stays empty', 'A=\nB=1', ''],
  ['quotes are removed', 'A="x y"', 'x y'],
  ['a comment needs a space before it', 'A=x#y # z', 'x#y'],
  ['a comment may follow quotes', 'A="x # y" # z', 'x # y'],
  ['variables of the shell and of earlier lines are replaced', 'B=1\r\nA=$HOME/${B}${C:-2}\r\n', '/home/me/12'],
  ['single quotes keep a dollar sign and a backslash', String.raw`A='$HOME\n\'s'`, String.raw`$HOME\n's`],
  ['double quotes know escapes', String.raw`A="a\n\"b\" \$HOME"`, 'a\n"b" $HOME'],
  ['a dollar sign that starts no name stays', 'A=$2y$10$$a', '$2y$10$a'],
  ['a quoted value may have several lines', "A='1\n2'\nB=3", '1\n2'],
  ['a value ends at its closing quote', 'A="a"b\nB=1', 'a'],
  ['another entry may follow a closing quote', 'B="1" A=$B', '1'],
  ['export and spaces are allowed', '# note\n\n  export A = 1  ', '1'],
  ['a name without a value that the shell lacks is left out', 'A\nHOME', undefined],
]

for (const [what, text, expected] of ROWS)
  test(`in an env file, ${what}`, () => assert.equal(parseEnvFile(text, 'f', SHELL)['A'], expected))

test('the rest of a password after its closing quote is no variable', () => {
  assert.deepEqual(parseEnvLines('A="a"hush', 'f'), [{ Name: 'A', Template: 'a', place: 'f:1' }])
})

test('errors and warnings about an env file name the line, and do not show the value', () => {
  for (const value of ['"hush', '${hush', "'hush' x'"]) {
    assert.throws(
      () => parseEnvFile(`B=1\nA=${value}`, 'f', {}),
      ({ message }: Error) => message.startsWith('f:2: ') && !message.includes('hush'),
    )
  }
  const warnings: string[] = []
  parseEnvFile('A=pa$hush', 'f', {}, (text) => warnings.push(text))
  assert.match(warnings.join(), /^f:1: a variable in this value is not set/)
})

test('a stack reads .env beside its file, and takes no empty value from the shell', () => {
  const files: Readonly<Record<string, string>> = {
    '/shop/.env': 'TAG=2\nHOME=/nowhere\nPASSED=yes',
    '/shop/web.env': 'EMPTY=',
    '/shop/raw.env': 'RAW="$x"',
    '/shop/stack.yml': `services:
      web:
        image: web:$TAG
        env_file: [web.env, { path: raw.env, format: raw }]
        environment: [PASSED, HOME=, AT=$HOME]`,
  }
  const read = (path: string): Uint8Array | undefined => (path in files ? Buffer.from(files[path] ?? '') : undefined)
  const file = loadComposeFiles(['shop/stack.yml'], {
    directory: { workingDir: '/', home: '/', read },
    environment: SHELL,
  })
  const { Image, Env } = tree(tree(toStack(file, { namespace: 's' }).services[0]?.['TaskTemplate'])['ContainerSpec'])
  assert.deepEqual([Image, Env], ['web:2', ['AT=/home/me', 'EMPTY=', 'HOME=', 'PASSED=yes', 'RAW="$x"']])
})

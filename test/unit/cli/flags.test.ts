/** Parsing of command lines, as docker does it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { argumentFault, parseFlags } from '../../../src/cli/flags/index.ts'
import type { OptionSpec, OptionValues } from '../../../src/cli/command.ts'

const OPTIONS: readonly OptionSpec[] = [
  { flags: '-i, --interactive', help: '' },
  { flags: '-t, --tty', help: '' },
  { flags: '-e, --env <list>', help: '', list: true },
  { flags: '-n, --last <int>', help: '' },
  { flags: '--detach [bool]', help: '', bool: true },
  { flags: '--no-trunc', help: '' },
  { flags: '--stop-timeout <int>', help: '' },
  { flags: '--pull <string>', help: '', default: 'missing' },
]

const READ: Readonly<Record<string, readonly [argv: string, options: OptionValues, args: string]>> = {
  'short flags stand together': ['-it x', { interactive: true, tty: true }, 'x'],
  'the last of them may take a value': ['-ite A=1 x', { interactive: true, tty: true, env: ['A=1'] }, 'x'],
  'a value may be glued to its short flag': ['-n5', { last: '5' }, ''],
  'or stand behind an equals sign': ['-n=5', { last: '5' }, ''],
  'a negative number is a value': ['--last -1', { last: '-1' }, ''],
  'a value may hold an equals sign': ['--env=A=1', { env: ['A=1'] }, ''],
  'a list keeps all its values in order': ['-e A=1 x --env B=2', { env: ['A=1', 'B=2'] }, 'x'],
  'of other flags the last counts': ['-n 1 -n 2', { last: '2' }, ''],
  'a flag without a value takes no argument': ['--detach x', { detach: true }, 'x'],
  'false takes a switch back': ['-i -i=false x', {}, 'x'],
  'a bool keeps its false': ['--detach=false x', { detach: false }, 'x'],
  'a flag that says no turns the rest of its name off': ['--no-trunc', { trunc: false }, ''],
  'and may be taken back': ['--no-trunc=false', {}, ''],
  'what is not said has its default': ['--stop-timeout 3 --pull never', { stopTimeout: '3', pull: 'never' }, ''],
  'flags may follow arguments': ['x -i y', { interactive: true }, 'x y'],
  'a double dash ends them': ['-- -i', {}, '-i'],
  'a dash alone is an argument': ['- -i', { interactive: true }, '-'],
}

for (const [what, [argv, options, args]] of Object.entries(READ)) {
  test(what, () => {
    const words = (text: string): string[] => text.split(' ').filter((word) => word !== '')
    assert.deepEqual(parseFlags(OPTIONS, words(argv), true), {
      is: 'parsed',
      options: { pull: 'missing', trunc: true, ...options },
      args: words(args),
    })
  })
}

test('flags after the image belong to the container', () => {
  assert.deepEqual(parseFlags(OPTIONS, ['-i', 'image', 'ls', '-t'], false), {
    is: 'parsed',
    options: { pull: 'missing', trunc: true, interactive: true },
    args: ['image', 'ls', '-t'],
  })
})

const REFUSED: Readonly<Record<string, string>> = {
  '--foo': 'unknown flag: --foo',
  '-ix': "unknown shorthand flag: 'x' in -x",
  '--env': 'flag needs an argument: --env',
  '-ie': "flag needs an argument: 'e' in -e",
  '-i=maybe':
    'invalid argument "maybe" for "-i, --interactive" flag: strconv.ParseBool: parsing "maybe": invalid syntax',
  '--last=x': 'invalid argument "x" for "-n, --last" flag: strconv.ParseInt: parsing "x": invalid syntax',
}

for (const [word, message] of Object.entries(REFUSED)) {
  test(`${word} is refused`, () => {
    assert.partialDeepStrictEqual(parseFlags(OPTIONS, [word], true), { is: 'error', message })
  })
}

test('a wrong number of arguments is named', () => {
  assert.equal(argumentFault('', 1)?.message, 'accepts no arguments')
  assert.equal(argumentFault('<a> <b>', 1)?.message, 'requires 2 arguments')
  assert.equal(argumentFault('<a...>', 0)?.message, 'requires at least 1 argument')
  assert.equal(argumentFault('<a> [b]', 2), undefined)
})

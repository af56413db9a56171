import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeSpreading } from '../../../../src/data/backup/spreading.ts'

/** Returns the commands for groups of the form `VOLUME FORMER-NODE NODE`. */
function listCommands(...groups: readonly string[]): readonly string[] {
  const parsed = groups
    .map((group) => group.split(' '))
    .map(([reference = '', formerHostname = '', hostname = '']) => ({ reference, formerHostname, hostname }))
  return describeSpreading(parsed).match(/essaim volume move .*/g) ?? []
}

test('the volumes of the fullest lost node stay, and each other gets a command', () => {
  assert.deepEqual(listCommands('a w1 new', 'b m1 new', 'c m1 new', 'd w2 new'), [
    'essaim volume move a NODE  # was on w1',
    'essaim volume move d NODE  # was on w2',
  ])
})

test('volumes that are spread as before need no command', () => {
  assert.deepEqual(listCommands('a m1 new1', 'b m1 new1', 'c w1 new2'), [])
})

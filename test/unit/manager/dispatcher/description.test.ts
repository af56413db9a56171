import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeDescription } from '../../../../proto/gen/objects.ts'
import { descriptionRefusal } from '../../../../src/manager/dispatcher/reports.ts'

test('a hostname cannot control the terminal or reorder the text of docker node ls', () => {
  const check = (hostname: string) => descriptionRefusal(NodeDescription.fromPartial({ hostname }))?.code
  for (const hostname of ['w\x1b', 'w\x9b', 'w\u202e', 'w\u200b']) assert.equal(check(hostname), 'bad-description')
  assert.equal(check('nœud-1'), undefined)
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { translateNamespaceError } from '../../../../src/shared/causes/foreign-texts.ts'

test('the errors for a file with a high owner name containment, unless any user would get them', () => {
  const refused = 'chown: /opt/index.js: Operation not permitted'
  assert.equal(translateNamespaceError('chown: /opt/a: Value too large for defined data type', false), 'high-ids')
  assert.equal(translateNamespaceError(refused, true), 'high-ids')
  assert.equal(translateNamespaceError(refused, false), undefined)
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseDockerfile } from '../../../../src/shared/dockerfile/index.ts'

const isScript = (firstLine: string): boolean =>
  JSON.stringify(parseDockerfile(`FROM a\nRUN <<-END\n${firstLine}\n\ttrue\n\tEND\n`)).includes('"script":')

test('a here-document runs as a script only if its #! is not indented, as in BuildKit', () => {
  assert.equal(isScript('#!/bin/bash'), true)
  assert.equal(isScript('\t#!/bin/bash'), false)
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseLog, parseReport } from '../../../src/api/routes/http/http-replies.ts'

test("the check of a node's list stops at the first wrong item, because millions of errors would fill the heap", () => {
  const list = Object.defineProperty([0, 0], 1, { get: () => assert.fail('the second item was read') })
  assert.throws(() => parseLog(list), { code: 'node-answer' })
  assert.throws(() => parseReport({ Problem: '', Warnings: list, Routes: list }), { code: 'node-answer' })
})

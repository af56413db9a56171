import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { MANAGER_NODE_FLAGS } from '../../../src/daemon/manager/launch.ts'

/** V8 uses its compile cache only while this tag is the same. */
const versionTag = (flags: readonly string[]): string =>
  execFileSync(process.execPath, [...flags, '--print', 'require("node:v8").cachedDataVersionTag()'], {
    encoding: 'utf8',
  })

test("the code cache built with the manager's flags is valid for essaimd", () => {
  const script = readFileSync(join(import.meta.dirname, '../../../bin/essaimd'), 'utf8')
  const flags = /^exec "[^"]+" (.+) "\$root\/dist\/essaimd\.js"/m.exec(script)?.[1]?.split(' ') ?? []
  assert.notEqual(flags.length, 0)
  assert.equal(versionTag(flags), versionTag(MANAGER_NODE_FLAGS))
})

import assert from 'node:assert/strict'
import { win32 } from 'node:path'
import { test } from 'node:test'
import { toComposePath, toLocalPath } from '../../../src/cli/stack/folder.ts'
import { resolve } from '../../../src/compose/files.ts'

test('a path in a Compose file leads to the file that Windows would open', () => {
  for (const folder of ['C:\\Users\\ana\\shop', 'D:\\', '\\\\wsl.localhost\\Debian\\home\\shop'])
    for (const path of ['web.env', './conf/web.env', '.\\conf\\web.env', 'E:\\keys\\pin', 'e:/keys/pin', '.']) {
      const found = toLocalPath(resolve(toComposePath(folder, 'win32'), path), 'win32')
      assert.equal(win32.resolve(found), win32.resolve(folder, path))
    }
})

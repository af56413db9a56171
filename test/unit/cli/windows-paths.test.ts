import assert from 'node:assert/strict'
import { win32 } from 'node:path'
import { test } from 'node:test'
import { resolvePath } from '../../../src/shared/base/clean-path.ts'
import { toComposePath, toLocalPath } from '../../../src/cli/stack/directory.ts'

test('a path in a Compose file leads to the file that Windows would open', () => {
  for (const directory of ['C:\\Users\\ana\\shop', 'D:\\', '\\\\wsl.localhost\\Debian\\home\\shop'])
    for (const path of ['web.env', './conf/web.env', '.\\conf\\web.env', 'E:\\keys\\pin', 'e:/keys/pin', '.']) {
      const found = toLocalPath(resolvePath(toComposePath(directory, 'win32'), path), 'win32')
      assert.equal(win32.resolve(found), win32.resolve(directory, path))
    }
})

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { findKeptFile } from '../../../../src/runtime/layers/kept-files.ts'

const DISPOSABLE = [
  '/tmp/upload',
  '/run/nginx.pid',
  '/etc/nginx/conf.d/default.conf',
  '/var/log/nginx/access',
  '/root/.cache/pip/wheel',
  '/app/tmp/pids/server',
  '/app/__pycache__/main.cpython-311.pyc',
  '/app/error.log.1',
]

for (const kept of [
  undefined,
  '/app/uploads/photo.jpg',
  '/app/blog/post',
  '/app/etc/my.conf',
  '/etc/letsencrypt/key.pem',
  '/catalog',
])
  test(`among temporary files, caches, bytecode and logs, ${kept ?? 'nothing'} counts as kept`, async (t) => {
    const root = mkdtempSync(join(tmpdir(), 'essaim-kept-'))
    t.after(() => rmSync(root, { recursive: true }))
    for (const path of kept ? [...DISPOSABLE, kept] : DISPOSABLE) {
      mkdirSync(dirname(root + path), { recursive: true })
      writeFileSync(root + path, 'content')
    }
    writeFileSync(`${root}/mount-point`, '')
    symlinkSync('/usr', `${root}/outside`)
    assert.equal(await findKeptFile(root), kept)
  })

/** The limits of a checkout, with git's own server on the loopback interface. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { GitSource } from '../../../proto/gen/objects.ts'
import { checkOut } from '../../../src/stacks/git/repository.ts'
import { selfSigned } from '../../kit/pebble.ts'

test("a download stops when it would fill the leader's disk, and attributes do not make files grow", async (t) => {
  const root = mkdtempSync(join(tmpdir(), 'git-checkout-'))
  const pem = selfSigned('IP:127.0.0.1')
  writeFileSync(join(root, 'tls.pem'), pem)
  const server = spawn(process.execPath, [join(import.meta.dirname, '../../kit/git-https.ts'), root, '127.0.0.1'])
  t.after(() => {
    server.kill()
    rmSync(root, { recursive: true })
  })
  await once(server.stdout, 'data')
  const git = (...args: readonly string[]) =>
    execFileSync('git', ['-C', root, '-c', 'user.name=a', '-c', 'user.email=a@b', ...args])
  git('init', '--quiet', '--initial-branch=main', 'public')
  for (const [name, content] of Object.entries({
    large: randomBytes(1 << 20),
    id: '$Id$',
    '.gitattributes': 'id ident',
  }))
    writeFileSync(join(root, 'public', name), content)
  git('-C', 'public', 'add', '.')
  git('-C', 'public', 'commit', '--quiet', '--message=large')
  const source = GitSource.create({
    url: 'https://127.0.0.1:8443/public',
    caPem: pem.slice(pem.indexOf('-----BEGIN CERT')),
  })
  const createCall = () => ({ source, directory: mkdtempSync(join(root, 'call-')), signal: t.signal })

  await assert.rejects(
    checkOut(createCall(), 'main', () => 1 << 20),
    { code: 'no-room' },
  )
  const call = createCall()
  assert.equal((await checkOut(call, 'main', () => 1 << 30)).subject, 'large')
  assert.equal(readFileSync(join(call.directory, 'tree/id'), 'utf8'), '$Id$')
})

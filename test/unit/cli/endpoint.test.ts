/** Parsing of engine URLs, and the arguments for ssh. */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { configFault, readConfigFile, writeConfigFile } from '../../../src/cli/config-file.ts'
import { parseHost } from '../../../src/cli/endpoint.ts'
import { sshArguments } from '../../../src/cli/transport.ts'

for (const [url, destination] of [
  ['ssh://far', { host: 'far' }],
  ['ssh://me@far:2222', { user: 'me', host: 'far', port: '2222' }],
  ['ssh://ann@corp.test@far', { user: 'ann@corp.test', host: 'far' }],
  ['ssh://far/run/my.sock', { host: 'far', socket: '/run/my.sock' }],
  ['ssh://[fd00::1]:22', { host: 'fd00::1', port: '22' }],
] as const) {
  test(`${url} selects the endpoint`, () =>
    assert.deepEqual(parseHost(url, undefined), { kind: 'ssh', destination, url }))
}

for (const [url, words] of [
  ['ssh://', /hostname is empty/],
  ['ssh://me:secret@far', /plain-text password is not supported/],
  ['ssh://far?x=1', /query parameters are not allowed: "x=1"/],
  ['ssh://far#x', /fragments are not allowed: "x"/],
] as const) {
  test(`${url} is refused`, () => assert.throws(() => parseHost(url, undefined), words))
}

test('an ssh URL cannot inject shell words or ssh options', () => {
  const args = sshArguments({ user: '-v', host: '-oProxyCommand=x', port: '22', socket: "/run/a';reboot;'.sock" })
  assert.deepEqual(args.slice(4, -1), ['-T', '-l', '-v', '-p', '22', '--', '-oProxyCommand=x'])
  assert.match(args.at(-1) ?? '', /--host 'unix:\/\/\/run\/a'\\'';reboot;'\\''\.sock' system dial-stdio$/)
})

test('an unreadable config.json is reported, treated as empty and not overwritten; a symbolic link is preserved', () => {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-config-'))
  try {
    assert.equal(configFault(directory), undefined)
    writeFileSync(join(directory, 'real.json'), '{"psFormat":"x"}')
    symlinkSync('real.json', join(directory, 'config.json'))
    writeConfigFile(directory, { ...readConfigFile(directory), weird: 1 })
    assert.deepEqual(JSON.parse(readFileSync(join(directory, 'real.json'), 'utf8')), { psFormat: 'x', weird: 1 })
    writeFileSync(join(directory, 'real.json'), '{bad')
    assert.match(configFault(directory) ?? '', /^Error parsing config file/)
    assert.deepEqual(readConfigFile(directory), {})
    assert.throws(() => writeConfigFile(directory, {}), { code: 'config-file' })
    writeFileSync(join(directory, 'real.json'), '{"auths":{"r":{"auth":"!!"}}}')
    assert.match(configFault(directory) ?? '', /not base64/)
  } finally {
    rmSync(directory, { recursive: true })
  }
})

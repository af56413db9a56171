import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { readOtherManagers } from '../../../src/cli/context/managers.ts'
import { readContext, writeContext } from '../../../src/cli/context/store.ts'
import { parseHost } from '../../../src/cli/endpoint.ts'

const directory = mkdtempSync(join(tmpdir(), 'contexts-'))
after(() => rmSync(directory, { recursive: true }))

const ownOf = (name: string) => parseHost(readContext(directory, name).Endpoints.docker?.Host ?? '', { verify: true })
const othersOf = (name: string) => readOtherManagers(directory, name, ownOf(name)).endpoints.map(({ url }) => url)

function create(Name: string, Host: string): void {
  writeContext(directory, { Name, Metadata: {}, Endpoints: { docker: { Host, SkipTLSVerify: false } } }, undefined)
}

function respond(name: string, managers: string, url = ownOf(name).url): void {
  const headers = { 'essaim-cluster': 'a', 'essaim-managers': managers, 'essaim-names': '' }
  readOtherManagers(directory, name, ownOf(name)).learn({ endpoint: parseHost(url, undefined), headers })
}

test('a context with ssh learns the managers with its user and port, and nothing that is no host', () => {
  create('shell', 'ssh://ana@one:2222')
  respond('shell', '10.0.0.2,fd00::3,-oProxyCommand=x,root@evil,a/b')
  assert.deepEqual(othersOf('shell'), ['ssh://ana@10.0.0.2:2222', 'ssh://ana@[fd00::3]:2222'])
})

test('a context keeps a manager that is down, and leaves one that is no manager any more', () => {
  create('user', 'tcp://10.0.0.1:2376')
  respond('user', '10.0.0.1,10.0.0.2')
  respond('user', '10.0.0.1,10.0.0.2,10.0.0.3', 'tcp://10.0.0.2:2376')
  assert.equal(ownOf('user').url, 'tcp://10.0.0.1:2376')
  respond('user', '10.0.0.2,10.0.0.3', 'tcp://10.0.0.2:2376')
  assert.deepEqual([ownOf('user').url, ...othersOf('user')], ['tcp://10.0.0.2:2376', 'tcp://10.0.0.3:2376'])
})

test('a context that was turned to another host forgets the managers of the old one', () => {
  create('moved', 'ssh://one')
  respond('moved', '10.0.0.2')
  const docker = { Host: 'ssh://elsewhere', SkipTLSVerify: false }
  writeContext(directory, { ...readContext(directory, 'moved'), Endpoints: { docker } }, undefined)
  assert.deepEqual(othersOf('moved'), [])
})

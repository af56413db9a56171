import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Cli, CommandSpec } from '../../../src/cli/command.ts'
import groups from '../../../src/cli/commands/context.ts'
import { packContext, unpackContext } from '../../../src/cli/context/archive.ts'
import { readTls, writeContext, type ContextMeta } from '../../../src/cli/context/store.ts'

const update = groups[0]!.commands.find(({ name }) => name === 'update') as CommandSpec
const filesOf = (owner: string) =>
  Object.fromEntries(['ca', 'cert', 'key'].map((name) => [`${name}.pem`, Buffer.from(`${owner} ${name}`)]))

for (const [docker, expected] of [
  ['host=tcp://node2:2378', filesOf('prod')],
  ['host=ssh://node2', {}],
  ['from=other', filesOf('other')],
] as const)
  test(`context update --docker ${docker} does not lose the key`, async (t) => {
    const configDir = mkdtempSync(join(tmpdir(), 'contexts-'))
    t.after(() => rmSync(configDir, { recursive: true }))
    const Endpoints = { docker: { Host: 'tcp://node1:2378', SkipTLSVerify: false } }
    for (const Name of ['prod', 'other']) writeContext(configDir, { Name, Metadata: {}, Endpoints }, filesOf(Name))
    let printed = ''
    const output = { write: (text: string) => (printed += text) }
    await update.run({ configDir, stdout: output, stderr: output } as unknown as Cli, ['prod'], { docker })

    assert.deepEqual(readTls(configDir, 'prod'), expected)
    const saved = /import NAME (.*)/.exec(printed)?.[1]
    assert.deepEqual(saved === undefined ? expected : unpackContext(readFileSync(saved)).tls, filesOf('prod'))
  })

test('an archive that ends inside a key is refused', async () => {
  const archive = await packContext({ Name: 'prod' } as ContextMeta, { 'key.pem': Buffer.from('secret key') })
  const truncated = archive.subarray(0, archive.indexOf('secret key') + 'secret'.length)
  assert.throws(() => unpackContext(truncated), /not a complete tar archive/)
})

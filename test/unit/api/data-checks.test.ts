/** A release is refused if a service would start without the data that its file names. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { StoredUser } from '../../../proto/gen/objects.ts'
import type { DataCheck } from '../../../src/shared/api-types/releases.ts'
import { runDataChecks, type DataCheckDeps } from '../../../src/api/routes/stacks/data-checks.ts'
import { hasFiles } from '../../../src/runtime/file-jobs/has-files.ts'

const root = mkdtempSync(join(tmpdir(), 'data-checks-'))
after(() => rmSync(root, { recursive: true }))
for (const file of ['full/PG_VERSION', 'empty/.gitkeep']) {
  mkdirSync(join(root, file, '..'))
  writeFileSync(join(root, file), '')
}

/** The node w1 has this machine's files and the volume `nfs`. The cluster knows the volume `moved`. */
function run(
  Kind: DataCheck['Kind'],
  Name: string,
  { user, isSilent }: { user?: StoredUser; isSilent?: boolean } = {},
) {
  const askAll = async (_name: string, request: { folders: readonly string[] }) => [
    { hostname: 'w1', reply: { folders: request.folders.filter(hasFiles), volumes: ['nfs'] } },
    ...(isSilent ? [{ hostname: 'w2', error: new Error('no response') }] : []),
  ]
  const listVolumes = async () => ({ volumes: [{ volume: { name: 'moved' } }] })
  const deps = { peers: { askAll }, control: { listVolumes } } as unknown as DataCheckDeps
  return runDataChecks({ user, signal: new AbortController().signal }, deps, [{ Kind, Name, Place: 'compose.yaml:4' }])
}

test('a directory does not become a new volume if a node has files there', async () => {
  const message = /^compose\.yaml:4: the node w1 has files in \/.*\/full; write that path/
  await assert.rejects(run('no-files', join(root, 'full')), { code: 'data-check', message })
  for (const name of ['empty', 'missing', 'full/PG_VERSION/below'])
    assert.deepEqual(await run('no-files', join(root, name)), [])
  assert.match((await run('no-files', join(root, 'empty'), { isSilent: true })).join(), /w2 has not responded/)
})

test('a deployer learns only about its granted directories whether they have files', async () => {
  const toUser = (...values: string[]) =>
    StoredUser.fromPartial({ spec: { role: 'deployer', grants: { HostFolders: { values } } } })
  const full = join(root, 'full')
  assert.deepEqual(await run('no-files', full, { user: toUser(root) }), [])
  await assert.rejects(run('no-files', full, { user: toUser(full) }), { code: 'data-check' })
})

test('an external volume must exist', async () => {
  for (const name of ['nfs', 'moved']) assert.deepEqual(await run('volume', name, { isSilent: true }), [])
  await assert.rejects(run('volume', 'typo'), { message: /volume typo was not found; correct its name/ })
  await assert.rejects(run('volume', 'typo', { isSilent: true }), { message: /but the node w2 has not responded/ })
})

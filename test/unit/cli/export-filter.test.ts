import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { withoutPrivileges } from '../../../src/cli/stack/export-filter.ts'
import { TarParser } from '../../../src/shared/tar/parser.ts'
import { TAR_END, tarHeader, type TarMember } from '../../../src/shared/tar/writer.ts'

/** Each line has a type, a path, and for a link its target. All entries have every privilege. */
async function filter(...lines: readonly string[]): Promise<readonly string[]> {
  const headers = ['directory volume', 'directory host', ...lines].map((line) => {
    const [type, path = '', linkPath = ''] = line.split(' ')
    const privileges = { mode: 0o6755, attributes: [['security.capability', 'x']] } as const
    return tarHeader({ type: type as TarMember['type'], path, linkPath, size: 0, mtimeSeconds: 0, ...privileges })
  })
  const filtered = await buffer(withoutPrivileges(Readable.from([...headers, TAR_END]), ['volume']))
  const entries = new TarParser().feed(filtered).flatMap((event) => (event.kind === 'entry' ? event.header : []))
  return entries.map((entry) => [entry.path, entry.mode.toString(8), ...entry.details().attributes.keys()].join(' '))
}

test('an export has setuid bits, capabilities and devices only in volumes', async () => {
  const onHost = ['file host/a', 'hardlink host/b host/a', 'block-device host/c', 'hardlink host/d host/c']
  assert.deepEqual(await filter('character-device volume/a', ...onHost), [
    'volume 6755 security.capability',
    'host 2755',
    'volume/a 6755 security.capability',
    'host/a 755',
    'host/b 755',
  ])
})

test("an export refuses an archive whose volume leads to the host's files", async () => {
  const ATTACKS = [
    ['symlink volume/link /host', 'file volume/link/a'],
    ['directory volume/link', 'symlink volume/link /host', 'file volume/link/a'],
    ['directory volume/link', 'symlink volume/./link /host', 'file volume/link/a'],
    ['file volume/../host/a'],
    ['file host/a', 'hardlink volume/a host/a'],
    ['file host/a', 'symlink volume/link /host', 'hardlink volume/a volume/link/a'],
  ]
  for (const attack of ATTACKS) await assert.rejects(filter(...attack), { code: 'bad-archive' }, attack.join())
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { privilegesOf, readConfig, requireGranted } from '../../../../src/engine/plugins/managed/config.ts'

const config = readConfig(
  JSON.stringify({
    Entrypoint: ['/plugin'],
    Interface: { Socket: 'plugin.sock', Types: ['docker.volumedriver/1.0'] },
    Network: { Type: 'host' },
    PidHost: true,
    Mounts: [{ Source: '/', Destination: '/host', Type: 'bind' }],
    Linux: { AllowAllDevices: true, Capabilities: ['CAP_SYS_ADMIN'] },
  }),
)

test('CVE-2026-33997: every privilege must be granted with its value, also the first and the last', () => {
  const needed = privilegesOf(config)
  assert.equal(needed.length, 5)
  requireGranted(config, needed)
  for (const [at, privilege] of needed.entries())
    for (const granted of [needed.toSpliced(at, 1), needed.with(at, { ...privilege, Value: ['other'] })])
      assert.throws(() => requireGranted(config, granted), { code: 'plugin-privileges' }, privilege.Name)
})

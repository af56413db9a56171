import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { RegistryConnections } from '../../../../src/runtime/registry/connections.ts'
import { DEFAULT_REGISTRY_OPTIONS } from '../../../../src/runtime/registry/index.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'

test("a proxy's maintenance page is an outage, and no corrupt manifest", async (t) => {
  await using server = createServer((_request, response) => response.end('\n<html>Back soon</html>'))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const connections = new RegistryConnections({ registry: DEFAULT_REGISTRY_OPTIONS, clock: systemClock() })
  t.after(() => connections.stop())
  for (const version of ['latest', `sha256:${'0'.repeat(64)}`])
    await assert.rejects(
      connections.withClient(host, 'pull', {}, (client) => client.manifest('app', version), {}),
      { code: 'registry-failed', message: /responded with a web page instead of a manifest/ },
    )
})

/** An outdated `essaim` command is refused only where it would misbehave. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { releaseRoutes, type ReleaseRouteDeps } from '../../../src/api/routes/stacks/releases.ts'
import { createApiServer } from '../../../src/api/server.ts'
import { createEngineClient } from '../../../src/cli/client.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createFaults } from '../../kit/basics.ts'

const OUTDATED = { 'User-Agent': 'essaim-client' }
const STEP_KINDS = ['job', 'command']

test('an outdated client can neither start nor read the release of a command, but reads other releases', async (t) => {
  const getRelease = async ({ number }: { readonly number: number }) => ({
    json: JSON.stringify({ Steps: [{ Kind: STEP_KINDS[number - 1] }] }),
  })
  const routes = releaseRoutes({ control: { getRelease } } as unknown as ReleaseRouteDeps)
  const server = createServer()
  createApiServer({ routes, logger: silentLogger, faults: createFaults() }, { version: '1' }).serve(server)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close().closeAllConnections())
  const { port } = server.address() as AddressInfo
  const client = createEngineClient({ kind: 'tcp', host: '127.0.0.1', port, url: 'test' }, { apiVersion: '1.55' })
  const read = (number: number, headers = {}) =>
    client.call('GET /stacks/{name}/releases/{number}', { params: { name: 'shop', number }, headers })
  const refusal = /cannot show the release of a command; try again with the cluster's version of essaim/

  assert.equal((await read(1, OUTDATED)).Steps[0]?.Kind, 'job')
  assert.equal((await read(2)).Steps[0]?.Kind, 'command')
  await assert.rejects(read(2, OUTDATED), refusal)
  const request = { params: { name: 'shop' }, body: { Run: 'web' }, headers: OUTDATED }
  await assert.rejects(client.call('POST /stacks/{name}/releases', request), refusal)
})

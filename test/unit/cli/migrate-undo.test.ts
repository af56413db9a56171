/** What going back to Docker would lose. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Service, ServiceSpec } from '../../../src/api-types/swarm.ts'
import type { Migration } from '../../../src/cli/migrate/journal.ts'
import { mayHaveClients } from '../../../src/cli/migrate/undo.ts'

const Labels = { 'com.docker.stack.namespace': 'shop' }
const service = (Spec: ServiceSpec): Service => ({ Spec: { Name: 'shop_db', Labels, ...Spec } }) as Service
const INTERRUPTED: Migration = {
  ...{ names: ['shop'], phase: 'switching', originals: [], data: [], clocks: {}, removed: [] },
  services: [{ spec: { Name: 'shop_db' }, running: 1, nodes: [] }],
}

test('a stack that was deployed by hand after an interruption may have clients', () => {
  assert.equal(mayHaveClients(INTERRUPTED, [service({}), service({ Name: 'other', Labels: {} })]), false)
  for (const spec of [
    { EndpointSpec: { Ports: [{ TargetPort: 80 }] } },
    { Labels: { ...Labels, 'traefik.enable': 'true' } },
    { Name: 'shop_web' },
  ])
    for (const phase of ['switching', 'undoing'] as const)
      assert.equal(mayHaveClients({ ...INTERRUPTED, phase }, [service(spec)]), true)
})

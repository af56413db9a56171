/** What a rollback to Docker would lose. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Service, ServiceSpec } from '../../../src/shared/api-types/swarm.ts'
import type { Migration } from '../../../src/cli/migrate/cluster/journal.ts'
import type { DataItem, Original } from '../../../src/cli/migrate/model.ts'
import { listUnnamed, mayHaveClients } from '../../../src/cli/migrate/undo.ts'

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

test('only Compose returns to a volume without a name', () => {
  const data = [
    { source: 'a'.repeat(64), target: 'shop_db-data' },
    { source: 'shop_db-logs', target: 'shop_db-logs' },
  ] as DataItem[]
  const find = (kind: string) =>
    listUnnamed({ ...INTERRUPTED, data, originals: [{ kind, name: 'shop_db', spec: {} } as Original] })
  assert.deepEqual(find('swarm'), [data[0]])
  assert.deepEqual(find('compose'), [])
})

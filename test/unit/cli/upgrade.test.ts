import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Cli } from '../../../src/cli/command.ts'
import { describeLostNames } from '../../../src/cli/machines/lost-names.ts'
import { upgrade } from '../../../src/cli/machines/maintenance.ts'
import { CONFINED_LABEL, STACK_LABEL } from '../../../src/shared/base/stack-labels.ts'

/** Returns the status of `swarm upgrade --undo`, if the cluster has these errors at its start and at its end. */
function undo(before: string, after: string): Promise<unknown> {
  const call = async (route: string) => ({
    ID: '1',
    Message: '',
    ...(route.startsWith('POST') ? { State: 'undoing', Error: before } : { State: 'stopped', Error: after }),
  })
  const cli = {
    client: () => ({ call }),
    stdout: { write: () => true },
    now: () => 0,
    signal: new AbortController().signal,
  }
  return upgrade(cli as unknown as Cli, { undo: true })
}

test('--undo fails only if a node keeps the new version', async () => {
  const lost = 'w1 has lost its old package, and keeps its version'
  const ill = 'w2 has not become healthy in time'
  const statuses = await Promise.all([undo('', ''), undo(ill, ill), undo('', lost), undo(ill, `${ill}; ${lost}`)])
  assert.deepEqual(statuses, [0, 0, 1, 1])
})

test('the upgrade names only the services of delegated stacks that share a network', () => {
  const toSpec = (stack: string, name: string, Target: string) => ({
    Name: `${stack}_${name}`,
    Labels: { [STACK_LABEL]: stack, ...(stack === 'shop' && { [CONFINED_LABEL]: '' }) },
    TaskTemplate: { Networks: [{ Target, Aliases: [name] }] },
  })
  const specs = [
    toSpec('shop', 'db', 'external'),
    toSpec('shop', 'redis-node-1', 'front'),
    toSpec('shop', 'queue', 'private'),
    toSpec('proxy', 'web', 'front'),
  ]
  const networkStacks = new Map(Object.entries({ external: '', front: 'shop', private: 'shop' }))
  const [db = '', redis = '', ...others] = describeLostNames(specs, networkStacks)
  assert.match(db, /resolve shop-db-N; use shop_db,/)
  assert.match(redis, /or redis-node-1; use shop_redis-node-1,/)
  assert.deepEqual(others, [])
})

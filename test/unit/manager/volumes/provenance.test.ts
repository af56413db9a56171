/** Which data a service may not use, because it comes from a worker that its constraints exclude. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findSupplier, listUntrustedOn } from '../../../../src/manager/volumes/provenance.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { service, storeWith, task, volume } from './world.ts'

const inStack = (stack: string) => service('shop_db', { labels: { [STACK_LABEL]: stack } })
const CLAIMED = volume('data@a', { shop_db: [1] })

for (const [what, data, services, isTrusted] of [
  ['that nobody has claimed', volume('data@a'), [], false],
  ['that a user has moved', volume('data@a', {}, { epoch: 1 }), [], true],
  ['of its own service', CLAIMED, [inStack('shop')], true],
  ['of a service that only has its prefix', CLAIMED, [inStack('blog')], false],
  ['of its removed service', CLAIMED, [], true],
  ['of a removed service without its prefix', volume('data@a', { blog_db: [1] }), [], false],
  ['that another stack has left', volume('data@a', { shop_db: [1] }, { origin: { stack: 'blog' } }), [], false],
] as const)
  test(`a stack ${isTrusted ? 'trusts' : 'does not trust'} the node of a volume ${what}`, async () => {
    const store = await storeWith({ services, volumes: [data] })
    const supplier = store.view((view) => findSupplier(view, data, 'shop'))
    assert.equal(supplier?.nodeId, isTrusted ? undefined : 'a')
  })

for (const [what, source, nodeId] of [
  ['has no node yet', 'data-b', ''],
  ['names the volume after its node', 'data-{{.Node.Hostname}}', 'b'],
] as const)
  test(`data from an excluded worker is found for a task that ${what}`, async () => {
    const db = service('db', { sources: [source], constraints: ['node.hostname!=a'] })
    const moved = volume('data-b@b', {}, { suppliedBy: { nodeId: 'a', hostname: 'a' } })
    const store = await storeWith({ services: [db], volumes: [moved] })
    const untrusted = store.view((view) => listUntrustedOn(view, task(db, 1), nodeId))
    assert.deepEqual(
      untrusted.map((each) => each.volume.id),
      [moved.id],
    )
  })

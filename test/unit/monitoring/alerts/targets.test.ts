/** Adds and changes targets of alerts in a real store, and lists the releases that they can hear of. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Cluster, Release, ReleaseOrigin, ReleaseState, StepKind, StepState } from '../../../../proto/gen/objects.ts'
import type { AlertTarget, DeepPartial } from '../../../../proto/gen/objects.ts'
import { addTarget, listTargets, updateTarget } from '../../../../src/manager/control/status/alert-targets.ts'
import { listEndedReleases } from '../../../../src/manager/control/status/ended-releases.ts'
import { parseTarget } from '../../../../src/monitoring/alerts/targets.ts'
import type { AlertCreateRequest } from '../../../../src/shared/api-types/status.ts'
import { FEATURE_LEVEL, OLDEST_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { memoryStore } from '../../manager/control/cluster.ts'

const MAIL = { URL: 'smtp://mail.example.org', To: ['a@example.org', 'b@example.org'] }
const CA = '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----'

async function createCluster(featureLevel = FEATURE_LEVEL) {
  const store = memoryStore()
  await store.update((view) => view.create('cluster', Cluster.fromPartial({ id: 'c', featureLevel })))
  let nowMs = 0
  const parse = (request: AlertCreateRequest): AlertTarget => parseTarget({ ...MAIL, ...request })
  return {
    store,
    add: (request: AlertCreateRequest) => store.update((view) => addTarget(view, parse(request), `t${++nowMs}`, nowMs)),
    update: (request: AlertCreateRequest) => store.update((view) => updateTarget(view, parse(request), ++nowMs)),
    listNames: () => store.view(listTargets).map(({ name }) => name),
  }
}

test('adding a target again creates no second one, and can give it a certificate authority', async () => {
  const { add, listNames } = await createCluster()
  const Stacks = ['shop', 'blog']
  const { id } = await add({ Name: 'ops', Stacks })
  await add({ Name: 'ops', Stacks, CA })
  const again = await add({ To: ['B@example.org', 'a@example.org'], Stacks: ['blog', 'shop', 'blog'] })
  assert.deepEqual([again.id, again.caPem, again.subscribedAtMs], [id, CA, undefined])
  await assert.rejects(add({ Name: 'other', Stacks }), { code: 'alert-target-exists' })
  assert.deepEqual(listNames(), ['ops'])
})

test('an address gets a second subscription only under a new name', async () => {
  const { add, listNames } = await createCluster()
  await add({ Stacks: ['shop'] })
  for (const Name of ['', 'email']) await assert.rejects(add({ Name, Stacks: ['blog'] }), /"essaim alert update email"/)
  await add({ Name: 'blog', Stacks: ['blog'] })
  await add({ To: ['c@example.org'] })
  assert.deepEqual(listNames(), ['email', 'blog', 'email2'])
})

test('only a change of the subscription leaves out what has ended before it', async () => {
  const { add, update } = await createCluster()
  await add({ Name: 'ops' })
  assert.equal((await update({ Name: 'ops', Releases: true })).subscribedAtMs, 2)
  assert.equal((await update({ Name: 'ops', Releases: true, To: ['c@example.org'] })).subscribedAtMs, 2)
})

test('a subscription is refused while an earlier manager could drop it', async () => {
  const { add, update } = await createCluster(OLDEST_LEVEL)
  await assert.rejects(add({ Stacks: ['shop'] }), { code: 'feature-level' })
  const target = await add({ Name: 'ops', Stacks: [], Severity: 'warning', Releases: false })
  assert.deepEqual([target.subscription, target.subscribedAtMs], [undefined, undefined])
  await assert.rejects(update({ Name: 'ops', Severity: 'critical' }), { code: 'feature-level' })
})

test('completed releases and both kinds of rollback are news, but builds and plain failures are not', async () => {
  const { store } = await createCluster()
  const reverted = [{ kind: StepKind.REVERT, state: StepState.DONE }]
  const releases: readonly DeepPartial<Release>[] = [
    { commitSubject: `a\x1b[2J\n${'b'.repeat(999)}` },
    { origin: ReleaseOrigin.ROLLBACK },
    { state: ReleaseState.FAILED, steps: reverted },
    { state: ReleaseState.REVERTING, steps: reverted, endedAtMs: 0 },
    { state: ReleaseState.FAILED },
    { origin: ReleaseOrigin.BUILD },
    { origin: ReleaseOrigin.RUN },
  ]
  await store.update((view) => {
    for (const [at, fields] of releases.entries()) {
      const defaults = { id: `shop/${at}`, stack: 'shop', state: ReleaseState.COMPLETE, endedAtMs: at + 1 }
      view.create('release', Release.fromPartial({ ...defaults, ...fields }))
    }
  })
  const ended = store.view(listEndedReleases)
  assert.deepEqual(
    ended.map(({ outcome }) => outcome),
    ['deployed', 'rollback', 'reverted'],
  )
  assert.match(ended[0]!.commitSubject, /^\P{Cc}{120}$/u)
})

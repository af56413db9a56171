/** The leader reads only a part of the routes after a change. Each test compares that with reading all of them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Cluster, Release, Secret, Service } from '../../../../proto/gen/objects.ts'
import { HttpChannel } from '../../../../src/manager/dispatcher/assignments/http-channel.ts'
import { httpServices } from '../../../../src/manager/http-routes/http-services.ts'
import { findRouteConflicts } from '../../../../src/manager/http-routes/route-conflicts.ts'
import { createStore, type Change, type ReadView, type WriteView } from '../../../../src/manager/store/index.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { linkRoutes, listRivals, sourcesOfServices, warningsOf } from '../../../../src/shared/http-routes/index.ts'
import type { RouteConflict } from '../../../../src/shared/problems/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

type Edit = Pick<Change, 'kind' | 'object'>

const stacks = fc.constantFrom('a', 'b', 'c')
const rules = fc.constantFrom(
  'Host(`x.test`)',
  'Host(`y.test`)',
  'Host(`x.test`) && PathPrefix(`/api`)',
  'PathPrefix(`/`)',
)
const routeLabels = fc.record(
  {
    'traefik.http.routers.r.rule': rules,
    'traefik.http.routers.r.tls': fc.constant('true'),
    'traefik.http.routers.r.middlewares': fc.constantFrom('login', 'password'),
    'traefik.http.middlewares.login.forwardauth.address': fc.constant('http://sso:9091/'),
    'traefik.http.middlewares.password.basicauth.usersfile': fc.constant('/users'),
  },
  { requiredKeys: [] },
)

const services = fc
  .tuple(stacks, fc.constantFrom('web', 'sso'), fc.oneof(routeLabels, fc.constant({})), fc.constantFrom(0, 0, 80))
  .map(([stack, shortName, labels, publishedPort]): Edit => {
    const name = `${stack}_${shortName}`
    const annotations = { name, labels: { ...labels, [STACK_LABEL]: stack } }
    const endpoint = { ports: [{ targetPort: 80, publishedPort }] }
    return { kind: 'service', object: Service.fromPartial({ id: name, spec: { annotations, endpoint } }) }
  })
const releases = fc
  .record({ stack: stacks, endedAtMs: fc.nat(1) })
  .map((fields): Edit => ({ kind: 'release', object: Release.fromPartial({ ...fields, id: fields.stack }) }))
const users: Edit = {
  kind: 'secret',
  object: Secret.fromPartial({
    id: 'users',
    spec: { annotations: { name: 'users' }, data: Buffer.from(`ada:$2y$05$${'a'.repeat(53)}`) },
  }),
}
const toCluster = (enabled: boolean): Edit => ({
  kind: 'cluster',
  object: Cluster.fromPartial({ id: 'cluster', http: { enabled, httpPort: 80, httpsPort: 443 } }),
})
const edits = fc.oneof(
  { arbitrary: services, weight: 8 },
  { arbitrary: releases, weight: 2 },
  { arbitrary: fc.constantFrom(users, toCluster(true), toCluster(false)), weight: 1 },
)

function write(view: WriteView, { kind, object }: Edit, removes: boolean): void {
  const stored = view.get(kind, object.id)
  if (stored === undefined) view.create(kind, object)
  else if (removes && kind !== 'cluster') view.remove(kind, object.id)
  else view.update(kind, { ...object, meta: stored.meta })
}

/** Generates histories of the store. `createCheck` returns a function that is called after each commit of a history. */
function forAllHistories(createCheck: () => (view: ReadView, changes: readonly Change[]) => void): Promise<void> {
  const histories = fc.array(fc.tuple(edits, fc.boolean()), { maxLength: 30, size: 'max' })
  const property = fc.property(histories, async (history) => {
    const proposer = new MemoryProposer()
    const store = createStore({ proposer, clock: new ManualClock() })
    proposer.attach(store)
    const changes: Change[] = []
    store.onCommit((commit) => changes.push(...commit.changes))
    const check = createCheck()
    for (const [edit, removes] of [[toCluster(true), false] as const, ...history]) {
      await store.update((view) => write(view, edit, removes))
      store.view((view) => check(view, changes.splice(0)))
    }
  })
  return fc.assert(property, { numRuns: 40 })
}

test('a node that follows the changes of the HTTP ingress has the same items as one that connects to a new manager', () =>
  forAllHistories(() => {
    const channel = new HttpChannel()
    const received = new Map<string, unknown>()
    return (view, changes) => {
      for (const [key, change] of channel.follow(changes) ? channel.refresh(view) : []) {
        if (change.removed) received.delete(key)
        else received.set(key, change)
      }
      assert.deepEqual(received, new Map(new HttpChannel().refresh(view)))
      assert.deepEqual(received, new Map(channel.items()))
    }
  }))

test("a stack's routes have the same conflicts and warnings among their rivals as among all routes", () =>
  forAllHistories(() => (view) => {
    const isOwn = (conflict: RouteConflict): boolean => conflict.services.some(({ stack }) => stack === 'a')
    assert.deepEqual(
      new Set(findRouteConflicts(view, [], 'a').filter(isOwn)),
      new Set(findRouteConflicts(view).filter(isOwn)),
    )
    const sources = sourcesOfServices(httpServices(view))
    for (const own of sources) {
      const narrowed = linkRoutes(sources, undefined, listRivals(sources, [own]))
      assert.deepEqual(warningsOf(own, narrowed), warningsOf(own, linkRoutes(sources)))
    }
  }))

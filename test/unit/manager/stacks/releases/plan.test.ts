/** The plan of a release equals what happens, for random sequences of stacks and rollbacks on a simulated cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { ReleasePlan } from '../../../../../src/shared/api-types/releases.ts'
import { EssaimError } from '../../../../../src/shared/base/errors.ts'
import { isSameService } from '../../../../../src/manager/task-rules/same-spec.ts'
import {
  ReleaseScene,
  toRequest,
  toRollback,
  type ServiceSketch,
  type StackSketch,
} from '../../../../sim/release-scene.ts'
import { shop, withShop } from './shop.ts'

/** With `ESSAIM_PLAN_RUNS=N`, the test tries N new sequences. */
const RUNS = process.env['ESSAIM_PLAN_RUNS']

/** Most fields keep their first value, so that releases also leave services alone. */
const mostly = <T>(usual: T, ...others: readonly T[]) =>
  fc.oneof({ arbitrary: fc.constant(usual), weight: 4 }, { arbitrary: fc.constantFrom(...others), weight: 1 })

const service = fc
  .tuple(
    mostly<ServiceSketch>({}, { image: 'app:2' }),
    mostly<ServiceSketch>(
      {},
      { replicas: 0 },
      { replicas: 2 },
      { replicas: 2 },
      { replicas: 'global' },
      { replicas: 'job' },
    ),
    mostly<ServiceSketch>({}, { port: 80 }, { port: 81 }),
    mostly<ServiceSketch>({}, { secret: 'key' }, { config: 'page' }, { network: 'back' }, { directory: '/srv' }),
    mostly<ServiceSketch>(
      {},
      { labels: { team: 'a' } },
      { update: { parallelism: 2 } },
      { constraint: 'node.role==worker' },
    ),
    mostly<ServiceSketch>({}, { preStart: [{}] }, { needs: { a: 'STARTED' } }, { needs: { b: 'IN_ORDER' } }),
  )
  .map((parts): ServiceSketch => Object.assign({}, ...parts) as ServiceSketch)

const stack: fc.Arbitrary<StackSketch> = fc.record({
  services: fc.record({ a: service, b: service, c: service }, { requiredKeys: ['a'] }),
  secrets: fc.record({ key: mostly('one', 'two') }),
  configs: mostly<Readonly<Record<string, string>>>({ page: 'one' }, { page: 'two' }, {}),
  prune: fc.boolean(),
})

const request = fc.oneof(
  { arbitrary: stack.map(toRequest), weight: 4 },
  { arbitrary: fc.nat(3).map((number) => toRollback(number)), weight: 1 },
)

const KINDS = ['service', 'network', 'secret', 'config'] as const

function look(scene: ReleaseScene) {
  return {
    objects: new Set(KINDS.flatMap((kind) => scene.names(kind).map((name) => `${kind} ${name}`))),
    services: new Map(scene.names('service').map((name) => [name, scene.service(name)])),
    running: scene.running(),
    starts: scene.starts.length,
  }
}

function compare(scene: ReleaseScene, { Changes }: ReleasePlan, before: ReturnType<typeof look>): void {
  const after = look(scene)
  const named = (...actions: readonly string[]) =>
    new Set(
      Changes.filter(({ Action }) => actions.includes(Action)).map(
        ({ Kind, Name }) => `${Kind.replace('job', 'service')} ${Name}`,
      ),
    )
  const lasting = new Set([...named('create', 'run')].filter((name) => !name.includes('pre-start')))
  assert.deepEqual(after.objects.difference(before.objects), lasting.difference(before.objects))
  // Old versions of files go without a word.
  const removed = [...before.objects.difference(after.objects)].filter(
    (name) => named('remove').has(name) || !/^(secret|config)/.test(name),
  )
  assert.deepEqual(new Set(removed), named('remove'))
  const started = scene.starts.slice(before.starts).map(({ service: name }) => name)
  for (const name of new Set([...started, ...after.services.keys(), ...Changes.map(({ Name }) => Name)])) {
    const change = Changes.find(({ Name, Kind }) => Name === name && (Kind === 'service' || Kind === 'job'))
    const old = before.running.filter((each) => each.service === name)
    const kept = old.filter((each) => after.running.includes(each)).length
    if (change === undefined) {
      assert.ok(!started.includes(name) && kept === old.length, `${name} was restarted`)
      assert.ok(isSameService(before.services.get(name)?.spec, after.services.get(name)?.spec), `${name} was changed`)
    } else if (change.Action === 'run')
      assert.equal(started.filter((each) => each === name).length, 1, `runs of ${name}`)
    else if (change.Effect === 'replaces its tasks') assert.equal(kept, 0, `${name} has kept tasks`)
    else if (change.Effect === 'its tasks keep running') assert.ok(kept === old.length && !started.includes(name), name)
    else if (change.Action === 'update') assert.equal(kept, Math.min(old.length, scene.running(name).length), name)
  }
}

test('a release does what its plan says, and is refused without a change if its plan is', async () => {
  const seen = new Set<string>()
  await fc.assert(
    fc.property(fc.array(request, { minLength: 4, maxLength: 7 }), async (requests) => {
      const scene = await ReleaseScene.start()
      for (const each of requests) {
        const before = look(scene)
        const plan = await scene
          .plan(each)
          .catch((error: unknown) => (error instanceof EssaimError ? error : assert.fail(error as Error)))
        if (plan instanceof EssaimError) {
          await assert.rejects(scene.begin(each), { code: plan.code })
          assert.deepEqual(look(scene), before)
          seen.add('refused')
          continue
        }
        const release = await scene.deploy({ ...each, planDigest: plan.Digest })
        assert.equal(release.State, 'complete', JSON.stringify(release))
        compare(scene, plan, before)
        for (const { Action, Effect } of plan.Changes) seen.add(Effect ?? Action)
        if (each.target?.$case !== 'desired') continue
        const again = (await scene.plan(each)).Changes.filter(
          ({ Action, Kind }) => Action !== 'run' && Kind !== 'secret' && Kind !== 'config',
        )
        assert.deepEqual(again, [])
      }
      assert.ok((await scene.history()).every(({ Origin }) => Origin !== 'services'))
    }),
    RUNS === undefined ? { numRuns: 10, seed: 1 } : { numRuns: Number(RUNS) },
  )
  for (const outcome of ['refused', 'create', 'replaces its tasks']) assert.ok(seen.has(outcome), outcome)
})

test('a failed lookup stops a release only if the new image may be its purpose', async () => {
  const report = { replicas: 'job' } as const
  const scene = await withShop({ report })
  const plan = (changes: Readonly<Record<string, ServiceSketch>>, isRefused: boolean, confirmed: string[] = []) =>
    scene.plan({
      ...toRequest(shop('app:1', { report, ...changes })),
      confirmed,
      failedLookups: [{ service: 'shop_worker', problem: 'status 429', isRefused }],
    })
  const web = { args: ['fixed'] }
  assert.match((await plan({ web }, true)).Warnings.join(), /shop_worker keeps its version, .* status 429/)
  assert.match((await plan({ worker: web }, false)).Warnings.join(), /shop_worker keeps its version/)
  await assert.rejects(plan({ worker: web }, true), { code: 'registry-refused' })
  await assert.rejects(plan({ web }, true, ['pull']), { code: 'registry-refused' })
  await assert.rejects(plan({}, true), { code: 'registry-refused' })
  await assert.rejects(plan({}, false), { code: 'image-unavailable' })
})

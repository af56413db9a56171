import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { toCells } from '../../../dashboard/src/pages/overview/cells.ts'
import { assignPlaces, layOutComb, planCombSize } from '../../../dashboard/src/pages/overview/comb.ts'
import { toLabels } from '../../../dashboard/src/pages/overview/labels.ts'
import type { Node } from '../../../src/shared/api-types/cluster.ts'
import type { Problem } from '../../../src/shared/api-types/status.ts'
import type { Service, Task } from '../../../src/shared/api-types/swarm.ts'

test('on the map, a task keeps its cell, and a new task takes the first empty one', () => {
  assert.deepEqual(assignPlaces(['a', 'b', 'c'], ['a', 'c']), ['a', undefined, 'c'])
  assert.deepEqual(assignPlaces(['a', undefined, 'c'], ['e', 'd', 'c', 'a']), ['a', 'e', 'c', 'd'])
})

test('after any changes, each task has exactly one cell, and the comb is large enough but not mostly empty', async () => {
  await fc.assert(
    fc.property(fc.array(fc.uniqueArray(fc.nat(80).map(String), { maxLength: 60, size: 'max' })), (rounds) => {
      let places: (string | undefined)[] = []
      for (const ids of rounds) {
        places = assignPlaces(places, ids)
        const { length: capacity } = layOutComb(planCombSize(places.length))
        assert.deepEqual(places.filter((id) => id !== undefined).sort(), ids.toSorted())
        assert.ok(places.length <= Math.min(capacity, Math.max(10, 2 * ids.length)))
      }
    }),
  )
})

const nodes = [
  { ID: 'up', Status: { State: 'ready' } },
  { ID: 'off', Status: { State: 'down' } },
] as Node[]
const spec: Service['Spec'] = { Name: 'shop_web', Labels: { 'com.docker.stack.namespace': 'shop' } }
const services = [{ ID: 's', Spec: spec }] as Service[]

type Case = readonly [name: string, task: object, problem: Problem['Kind'] | '', cells: readonly string[]]
const CASES: readonly Case[] = [
  ['a running task is a full cell with the short name of its service', {}, '', ['up web running 1']],
  ['a starting task fills its cell partly', { Status: { State: 'starting' } }, '', ['up web changing 0.7']],
  ['a stopping task empties its cell', { DesiredState: 'shutdown' }, '', ['up web changing 0.3']],
  ['an ended task has no cell', { Status: { State: 'failed' } }, '', []],
  ['a task on a dead node is not shown as running', { NodeID: 'off' }, '', ['off web lost 0']],
  ['a task of a crash loop is trouble also while it runs', {}, 'crash-loop', ['up web trouble 1']],
  ['a running task is no trouble when other tasks are missing', {}, 'replicas-missing', ['up web running 1']],
  ['a new task has no cell before it is scheduled', { NodeID: undefined, Status: { State: 'new' } }, '', []],
  [
    'a task that fits nowhere waits apart from the nodes',
    { NodeID: undefined, Status: { State: 'pending', Err: 'no suitable node' } },
    'replicas-missing',
    [' web trouble 1'],
  ],
]

for (const [name, fields, Kind, expected] of CASES)
  test(`on the map, ${name}`, () => {
    const task = {
      ID: 't',
      ServiceID: 's',
      NodeID: 'up',
      DesiredState: 'running',
      Status: { State: 'running' },
      ...fields,
    }
    const problem = { Kind, Subject: { Type: 'service', Name: 'shop_web' } } as Problem
    const cells = toCells({ nodes, services, tasks: [task as Task], problems: Kind ? [problem] : [] })
    const shown = [...cells].flatMap(([node, all]) =>
      all.map(({ label, look, level }) => `${node} ${label.join('/')} ${look} ${level}`),
    )
    assert.deepEqual(shown, expected)
  })

/** @param names such as `shop_web`, or `web` for a service without a stack */
function listLabels(...names: readonly string[]): readonly (string | undefined)[] {
  const named = names.map((Name) => {
    const Labels = Name.includes('_') ? { 'com.docker.stack.namespace': Name.split('_')[0] } : {}
    return { ID: Name, Spec: { Name, Labels } } as Service
  })
  const labels = toLabels(named)
  return names.map((name) => labels.get(name)?.join('/'))
}

test('on the map, services of the same name also show their stacks', () => {
  const labels = listLabels('web', 'demo_web', 'guestbook_web', 'guestbook_db')
  assert.deepEqual(labels, ['web', 'demo/web', 'guestb…/web', 'db'])
})

test('on the map, long names that begin alike show where they differ', () => {
  assert.deepEqual(listLabels('a_worker-mail', 'a_worker-video', 'a_scheduler'), ['…r-mail', '…-video', 'schedu…'])
  assert.deepEqual(listLabels('shop-pr-17_web', 'shop-pr-18_web'), ['…-pr-17/web', '…-pr-18/web'])
})

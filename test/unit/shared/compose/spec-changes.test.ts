import assert from 'node:assert/strict'
import { test } from 'node:test'
import { compareSpecs } from '../../../../src/shared/compose/spec-changes.ts'

const container = (ContainerSpec: object): object => ({ TaskTemplate: { ContainerSpec } })
const replicas = (Replicas: number): object => ({ Mode: { Replicated: { Replicas } } })
const network = (Target: string): object => ({ TaskTemplate: { Networks: [{ Target }] } })

const CASES: readonly (readonly [name: string, current: object, next: object, expected: string])[] = [
  ['ignores empty values', container({ Env: [], DNSConfig: {}, TTY: false }), {}, ''],
  ['takes the id and the name of a network as the same', network('id1'), network('back'), ''],
  ['ignores the labels that the cluster adds', { Labels: { 'essaim.http.confined': '' } }, {}, ''],
  ['sees a scaling to zero', replicas(2), replicas(0), 'deploy.replicas 2 0'],
  ['sees a label without a value', {}, { Labels: { a: '' } }, 'deploy.labels.a - ""'],
  ['sees a new network', {}, network('id1'), 'networks.back - attached'],
  [
    'never shows the value of a variable',
    container({ Env: ['A=1', 'B=secret'] }),
    container({ Env: ['B=other', 'A=1'] }),
    'environment.B (old value) (new value)',
  ],
  [
    'shows sizes with a unit',
    {},
    { TaskTemplate: { Resources: { Limits: { MemoryBytes: 2 ** 26 } } } },
    'deploy.resources.limits.memory - 64M',
  ],
]

for (const [name, current, next, expected] of CASES)
  test(`the comparison of two specs ${name}`, () => {
    const fields = compareSpecs(current, next, new Map([['id1', 'back']]))
    const lines = fields.map(({ field, before = '-', after = '-' }) => `${field} ${before} ${after}`)
    assert.equal(lines.join('|'), expected)
  })

/** What a move makes of the settings of Compose containers. test/long/migrate-settings.test.ts has real ones. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { checkContainerFields } from '../../../src/cli/migrate/docker/container-fields.ts'
import { checkServiceLinks, listServiceLinks } from '../../../src/cli/migrate/docker/links.ts'
import { checkPortAddresses, toPublishedPorts } from '../../../src/cli/migrate/docker/ports.ts'
import type { Original } from '../../../src/cli/migrate/model.ts'
import { toStartOrder, toStopOrder } from '../../../src/cli/migrate/plan/order.ts'
import type { ContainerInspect } from '../../../src/shared/api-types/containers.ts'

const EMPTY = { Name: '/a', Config: {}, HostConfig: {}, Mounts: [], NetworkSettings: { Networks: {} }, State: {} }
const container = (fields: object): ContainerInspect => ({ ...EMPTY, ...fields }) as unknown as ContainerInspect
const bindings = (...addresses: readonly string[]) => ({
  '5432/tcp': addresses.map((HostIp) => ({ HostIp, HostPort: '5432' })),
})
const checkAddresses = (...addresses: readonly string[]) =>
  checkPortAddresses(container({ HostConfig: { PortBindings: bindings(...addresses) } }))

test('a port that is published for IPv4 and IPv6 alike can move', () => {
  assert.deepEqual(checkAddresses('0.0.0.0', '::'), [])
  assert.deepEqual(checkAddresses('127.0.0.1', '::1'), [])
})

test('a port on several addresses is refused, because the service would have only one of them', () => {
  for (const other of ['10.0.0.5', '::'])
    assert.match(checkAddresses('127.0.0.1', other)[0]?.text ?? '', /cannot publish 5432\/tcp on several addresses/)
})

test('a port is no more open than Docker has made it, whatever the file asks for', () => {
  const listAddresses = (Ports: object) =>
    toPublishedPorts(
      container({ State: { Running: true }, HostConfig: { PortBindings: bindings('') }, NetworkSettings: { Ports } }),
    ).map(({ HostIP }) => HostIP)
  assert.deepEqual(listAddresses(bindings('127.0.0.1')), ['127.0.0.1'])
  assert.deepEqual(listAddresses({ '5432/tcp': null }), [])
})

test('a field of a newer Docker is a question if it is set', () => {
  const check = (Landlock: unknown) => checkContainerFields(container({ HostConfig: { Landlock } }))
  assert.deepEqual(check({ Paths: [], Level: 0 }), [])
  assert.deepEqual(check({ Level: 1 }), [{ kind: 'question', text: 'it would lose its Landlock' }])
})

test('a link is refused if its alias would also lead to another service', () => {
  const member = (name: string, ...Links: string[]) =>
    [
      name,
      [container({ Name: `/${name}-1`, NetworkSettings: { Networks: { back: { Aliases: [name], Links } } } })],
    ] as const
  const check = (link: string) => {
    const services = new Map([member('app', link), member('db'), member('cache'), member('job', 'cache-1:store')])
    return checkServiceLinks('app', listServiceLinks(services), services).map(({ kind }) => kind)
  }
  assert.deepEqual(['db-1:database', 'db-1:db', 'db-1:cache', 'db-1:store', 'other:mail'].map(check), [
    [],
    [],
    ['refusal'],
    ['refusal'],
    ['question'],
  ])
})

test('each service starts once and after its dependencies, and stops before them', async () => {
  const names = ['a', 'b', 'c', 'd', 'e']
  const edges = fc.array(fc.shuffledSubarray(names, { minLength: 2, maxLength: 2 }), { maxLength: 6 })
  await fc.assert(
    fc.property(edges, fc.boolean(), fc.subarray(names), (pairs, mayHaveCycles, withData) => {
      const needs = mayHaveCycles ? pairs : pairs.map((pair) => pair.toSorted())
      const originals = names.map((name) => {
        const dependencies = needs.filter(([from]) => from === name).map(([, to]) => ({ name: to }))
        return { kind: 'compose', name, dependencies } as unknown as Original
      })
      const services = withData.map((Name) => ({ spec: { Name }, running: 1, nodes: ['m1'] }))
      for (const groups of [toStartOrder(originals), toStopOrder(originals, services).toReversed()]) {
        assert.deepEqual(
          groups
            .flat()
            .map(({ name }) => name)
            .sort(),
          names,
        )
        const placeOf = (name?: string): number => groups.findIndex((group) => group.some((each) => each.name === name))
        if (!mayHaveCycles) for (const [from, to] of needs) assert.ok(placeOf(to) < placeOf(from))
      }
    }),
  )
})

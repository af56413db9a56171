/** Grants to a stack, and stacks that a deployer may only view. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Network, Secret, Service, StoredUser, Task, UserSpec, Volume } from '../../../../proto/gen/objects.ts'
import {
  findDeployer,
  isDelegated,
  authorizeChange,
  authorizeEntry,
  toVisible,
  toVisibleEvent,
  validateUserSpec,
} from '../../../../src/shared/access/index.ts'
import type { WholeStore } from '../../../../src/shared/access/index.ts'
import { serviceSpecFromJson } from '../../../../src/api/convert/services.ts'
import { requireEntryPermissions } from '../../../../src/shared/access/entry.ts'
import { findPrefix, listKnownStacks } from '../../../../src/shared/access/names.ts'
import { authorizeNamesOnNetworks } from '../../../../src/shared/access/tasks.ts'
import { EVENT_STACK, type EngineEvent } from '../../../../src/shared/api-types/events.ts'
import { messageOf } from '../../../../src/shared/base/errors.ts'

const STACK = 'com.docker.stack.namespace'

function user(name: string, lists: Readonly<Record<string, readonly string[]>>, limits = {}): StoredUser {
  const grants = Object.fromEntries(Object.entries(lists).map(([grant, values]) => [grant, { values }]))
  return StoredUser.create({ id: name, spec: { annotations: { name }, role: 'deployer', grants, ...limits } })
}

function service(stack: string, more: object = {}, container: object = {}): Service {
  const json = {
    Name: `${stack}_web`,
    Labels: { [STACK]: stack },
    TaskTemplate: { ContainerSpec: { Image: 'a', Env: ['PIN=1234'], ...container } },
    ...more,
  }
  const spec = serviceSpecFromJson(json, { version: 55, registryAuth: '', generateName: () => '' })
  return { ...Service.create({ id: `${stack} ${JSON.stringify(more)}` }), spec }
}

function storeOf(
  users: readonly StoredUser[],
  services: readonly Service[] = [],
  volumes: readonly Volume[] = [],
): WholeStore {
  const list = (kind: string): readonly { id: string }[] =>
    ({ user: users, service: services, volume: volumes })[kind] ?? []
  const get = (kind: string, id: string) => list(kind).find((each) => each.id === id)
  return { list, get, tasks: () => [], cluster: () => undefined } as WholeStore
}

/** Returns the refusal, or ''. */
function create(facts: WholeStore, id: string, after: Service): string {
  try {
    const deployer = { user: findDeployer(facts, id) ?? assert.fail(id), facts, images: ['a'] }
    authorizeChange(deployer, { kind: 'service', before: undefined, after })
    return ''
  } catch (error) {
    return messageOf(error)
  }
}

const ANA = user('ana', { Stacks: ['shop', 'staging'], ViewedStacks: ['bank'] })
const PORT = { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] } }
const account = (stack: string, lists = {}, limits = {}) =>
  user(`stack:${stack}`, { Stacks: [stack], Networks: ['bridge'], ...lists }, limits)
const replicas = (Replicas: number) => ({ Mode: { Replicated: { Replicas } } })

test("a stack's grants apply to its deployers, and only in that stack", () => {
  const accounts = ['shop', 'bank'].map((name) => account(name, { Ports: ['8080'] }))
  const facts = storeOf([ANA, ...accounts, account('staging')])
  assert.equal(create(facts, 'ana', service('shop', PORT)), '')
  assert.match(create(facts, 'ana', service('staging', PORT)), /may not publish the port 8080/)
  assert.match(create(facts, 'ana', service('bank', PORT)), /may not change the stack bank/)
})

test("a shell needs the grants of the task's own stack", () => {
  const facts = storeOf([ANA, account('shop', { HostFolders: ['/srv'] }), account('staging')])
  const enter = (stack: string): void => {
    const { spec } = service(
      stack,
      {},
      { Labels: { 'essaim.granted': '' }, Mounts: [{ Type: 'bind', Source: '/srv', Target: '/srv' }] },
    )
    const task = { ...Task.create(), spec: spec?.task, serviceAnnotations: spec?.annotations }
    authorizeEntry({ user: ANA, facts, images: [] }, task)
  }
  enter('shop')
  assert.throws(() => enter('staging'), /may not mount the host directory/)
})

test('the account of a stack without grants deploys only that stack, and its refusals name "stack grant"', () => {
  const facts = storeOf([])
  assert.match(create(facts, 'stack:shop', service('bank')), /^stack shop may not change the stack bank /)
  const joined = storeOf([account('shop')])
  assert.match(create(joined, 'stack:shop', service('shop', PORT)), /"essaim stack grant shop --port 8080"$/)
})

test('each stack has its own limit', () => {
  const accounts = [account('shop', {}, { tasks: 200 }), account('staging')]
  const facts = storeOf([ANA, ...accounts], [service('shop', replicas(150))])
  assert.equal(create(facts, 'ana', service('shop', replicas(50))), '')
  assert.match(create(facts, 'ana', service('shop', replicas(51))), /essaim stack grant shop --limit-tasks 201/)
  assert.equal(create(facts, 'ana', service('staging', replicas(100))), '')
  assert.match(create(facts, 'ana', service('staging', replicas(101))), /stack staging may not exceed/)
})

test('a deployer sees a viewed stack as a viewer does', () => {
  const shown = (stack: string): string => JSON.stringify(toVisible(ANA, 'service', service(stack)) ?? null)
  assert.match(shown('shop'), /PIN=1234/)
  assert.match(shown('bank'), /"PIN"/)
  assert.equal(shown('other'), 'null')
  const secret = Secret.create({ spec: { annotations: { name: 'bank_pin', labels: { [STACK]: 'bank' } } } })
  assert.equal(toVisible(ANA, 'secret', secret), undefined)
})

test("a stack's account can name no other stack, and have no other role", () => {
  const { spec = UserSpec.create() } = user('stack:shop', { Stacks: ['shop'] })
  validateUserSpec(spec)
  for (const wrong of [
    { ...spec, role: 'viewer' },
    user('stack:shop', { Stacks: ['bank'] }).spec,
    user('stack:shop', { Stacks: ['shop'], ViewedStacks: ['bank'] }).spec,
    user('stack:a,b', { Stacks: ['a', 'b'] }).spec,
    user('stack:*', { Stacks: ['*'] }).spec,
    user('stack:', {}).spec,
  ])
    assert.throws(() => validateUserSpec(wrong), /Grants\.Stacks/)
})

test('a name belongs to the longest stack that it starts with, and a stack with only a volume keeps its names', () => {
  assert.equal(findPrefix(['shop', 'shop_eu', 's'], 'shop_eu_web'), 'shop_eu')
  assert.deepEqual(listKnownStacks(storeOf([], [], [Volume.create({ labels: { [STACK]: 'gone' } })])), ['gone'])
})

test("a deployer cannot enter a preview that has another stack's data", () => {
  const preview = 'shop-preview-a'
  const enter = (copiedFrom: string) => () => {
    const facts = storeOf([], [], [Volume.create({ labels: { [STACK]: preview }, copiedFrom })])
    requireEntryPermissions({ user: { ...ANA, previews: { [preview]: 'shop' } }, facts, images: [] }, preview)
  }
  enter('shop')()
  assert.throws(enter('bank'), /which has the data of bank/)
})

test('a user sees the events of containers only in its stacks, and never the command of an exec', () => {
  const isShown = (Action: string, stack?: string): boolean => {
    const event = {
      Type: 'container',
      Action,
      scope: 'local',
      Actor: { ID: 'c', Attributes: {} },
      [EVENT_STACK]: stack,
    }
    return toVisibleEvent(ANA, event as unknown as EngineEvent) !== undefined
  }
  assert.deepEqual(
    [isShown('start', 'shop'), isShown('start', 'other'), isShown('start'), isShown('exec_start: x', 'shop')],
    [true, false, false, false],
  )
})

test('a stack cannot mount a volume without a name that claims another owner', () => {
  const Mounts = [{ Type: 'volume', Target: '/a', VolumeOptions: { Labels: { [STACK]: 'bank' } } }]
  assert.match(
    create(storeOf([ANA, account('shop')]), 'ana', service('shop', {}, { Mounts })),
    /may not mount the volume/,
  )
})

test('a stack is delegated by a deployer alone, before anything has marked it', () => {
  assert.deepEqual(
    ['shop', 'bank'].map((stack) => isDelegated(storeOf([ANA]), stack)),
    [true, false],
  )
})

test('a deployer cannot give a reserved label to a secret', () => {
  const annotations = { name: 'shop_key', labels: { [STACK]: 'shop', 'essaim.certificate': 'true' } }
  const write = { kind: 'secret', before: undefined, after: Secret.create({ spec: { annotations } }) } as const
  assert.throws(() => authorizeChange({ user: ANA, facts: storeOf([ANA]), images: [] }, write), /essaim\.certificate/)
})

test("a new alias needs the stack's prefix on a granted network, also beside an existing alias", () => {
  const networks = new Map(
    ['shop', 'bank'].map((owner) => [owner, Network.create({ spec: { annotations: { labels: { [STACK]: owner } } } })]),
  )
  const facts = { ...storeOf([]), get: (_kind: string, id: string) => networks.get(id) } as WholeStore
  const toTask = (target: string, ...aliases: readonly string[]) =>
    Task.create({ spec: { networks: [{ target, aliases }] } }).spec!
  const add = (target: string, alias: string) => () => {
    const tasks = { task: toTask(target, 'old', alias), before: toTask(target, 'old') }
    authorizeNamesOnNetworks({ user: account('shop'), facts, images: [] }, 'shop', tasks, 'shop_web')
  }
  add('shop', 'db')()
  add('bank', 'shop_db')()
  assert.throws(add('bank', 'db'), /may not use the name db/)
})

/** What each role sees, and the limits of a deployer's volumes and routes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Network, Service, StoredUser, Task, UserSpec, Volume } from '../../../../proto/gen/objects.ts'
import {
  claimService,
  authorizeChange,
  toVisible,
  toVisibleEvent,
  validateUserSpec,
} from '../../../../src/shared/access/index.ts'
import type { WholeStore } from '../../../../src/shared/access/index.ts'
import { EVENT_STACK, type EngineEvent } from '../../../../src/shared/api-types/events.ts'
import { serviceSpecFromJson } from '../../../../src/api/convert/services.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'

const userSpec = (role: string, grants: Readonly<Record<string, string>>, name = 'ci'): UserSpec =>
  UserSpec.create({
    annotations: { name },
    role,
    grants: Object.fromEntries(Object.entries(grants).map(([grant, value]) => [grant, { values: [value] }])),
  })
const viewer = StoredUser.create({ spec: userSpec('viewer', { Stacks: 'shop' }) })
const deployer = StoredUser.create({ spec: userSpec('deployer', { Stacks: 'shop' }) })
const account = StoredUser.create({
  id: 'stack:shop',
  spec: userSpec('deployer', { Stacks: 'shop', Domains: '*.shop.org', Networks: 'bridge' }, 'stack:shop'),
})

function specWith(container: object, labels: object = {}) {
  const TaskTemplate = { ContainerSpec: { Image: 'a', ...container } }
  const json = { Name: 'shop_web', Labels: { [STACK_LABEL]: 'shop', ...labels }, TaskTemplate }
  return serviceSpecFromJson(json, { version: 55, registryAuth: '', generateName: () => '' })
}

/** Creates a service as the deployer. @throws its refusal */
function create(container: object, labels: object = {}): void {
  const facts = {
    get: (_kind: string, id: string) => (id === account.id ? account : undefined),
    list: () => [],
    tasks: () => [],
    cluster: () => undefined,
  } as unknown as WholeStore
  const caller = { user: deployer, facts, images: ['a'] }
  const spec = claimService(caller, specWith(container, labels), undefined, () => undefined)
  authorizeChange(caller, { kind: 'service', before: undefined, after: { ...Service.create(), spec } })
}

test('a deployer sees the variables of its service, and a viewer only their names', () => {
  const service = { ...Service.create(), spec: specWith({ Env: ['PASSWORD=hunter2'] }) }
  const seen = (user: StoredUser): string => JSON.stringify(toVisible(user, 'service', service))
  assert.match(seen(deployer), /"PASSWORD=hunter2"/)
  assert.match(seen(viewer), /"PASSWORD"/)
})

test('a deployer sees the labels of its tasks, volumes and networks, and a viewer does not', () => {
  const annotations = { name: 'shop_a', labels: { [STACK_LABEL]: 'shop', password: 'hunter2' } }
  const objects = {
    task: Task.create({ serviceAnnotations: annotations }),
    volume: Volume.create(annotations),
    network: Network.create({ spec: { annotations } }),
  }
  for (const [kind, object] of Object.entries(objects)) {
    const showsLabel = (user: StoredUser): boolean => JSON.stringify(toVisible(user, kind, object)).includes('hunter2')
    assert.deepEqual([showsLabel(deployer), showsLabel(viewer)], [true, false], kind)
  }
})

test('a viewer gets the events of its services, but not those of secrets and configs', () => {
  const typesSeen = (user: StoredUser): readonly string[] =>
    ['service', 'secret', 'config'].filter((Type) =>
      toVisibleEvent(user, { Type, scope: 'swarm', [EVENT_STACK]: 'shop' } as unknown as EngineEvent),
    )
  assert.deepEqual([typesSeen(viewer), typesSeen(deployer)], [['service'], ['service', 'secret', 'config']])
})

test('only a stack can be granted a domain', () => {
  validateUserSpec(account.spec)
  for (const role of ['viewer', 'deployer', 'admin'])
    assert.throws(() => validateUserSpec(userSpec(role, { Domains: 'a.org' })), { code: 'bad-user' })
})

test("a deployer's volume may have copies, but no option that mounts a device or reserves space", () => {
  const mount = (Name: string, Options: object): void =>
    create({
      Mounts: [
        { Type: 'volume', Source: 'shop_data', Target: '/d', VolumeOptions: { DriverConfig: { Name, Options } } },
      ],
    })
  mount('replicated', { copies: '3' })
  assert.throws(() => mount('replicated', { size: '1t' }), /these options/)
  assert.throws(() => mount('local', { type: 'none', o: 'bind', device: '/' }), /these options/)
})

const route = (rule: string): void =>
  create({}, { 'traefik.http.routers.a.rule': rule, 'traefik.http.routers.a.tls.certresolver': 'le' })

test('a deployer may route a granted domain, but neither another one nor an invalid rule', () => {
  route('Host(`www.shop.org`)')
  assert.throws(() => route('Host(`bank.org`)'), /use the domain bank.org/)
  assert.throws(() => route('Host(`www.shop.org`'), /use an invalid rule/)
})

test("one service of a deployer cannot use up the cluster's certificates", () => {
  const hosts = (length: number): string => Array.from({ length }, (_, at) => `Host(\`n${at}.shop.org\`)`).join('||')
  route(hosts(5))
  assert.throws(() => route(hosts(60)), /ask for certificates for more than/)
})

/** The decisions about the images of releases: who builds, who keeps, and what a log shows. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import * as fc from 'fast-check'
import { BuildSpec, Node, NodeAvailability, NodeRole, NodeState, ServiceSpec } from '../../../proto/gen/objects.ts'
import { toBuilds } from '../../../src/api/convert/release-builds.ts'
import { listBuildInputs } from '../../../src/shared/dockerfile/index.ts'
import { chooseBuildNode, type BuildPlace } from '../../../src/manager/stacks/images/builders.ts'
import { EssaimError } from '../../../src/shared/base/errors.ts'
import { SHIPPED_DOCKERFILE } from '../../../src/shared/releases/built-images.ts'
import { listKeepingManagers, listKeepingWorkers } from '../../../src/manager/stacks/images/nodes.ts'
import type { ReadView } from '../../../src/manager/store/index.ts'
import { deliver } from '../../../src/stacks/images/delivery.ts'
import {
  findObsolete,
  planKeepers,
  planManagerCopy,
  type ImageInventory,
} from '../../../src/stacks/images/keep-plan.ts'
import { computeRoom, DISK_LIMITS } from '../../../src/shared/base/disk-limits.ts'
import { RedactedOutput } from '../../../src/stacks/images/output.ts'
import type { ImageParts } from '../../../src/stacks/images/parts.ts'
import { SimClock } from '../../sim/clock.ts'

/** Makes a node from words such as `m1 arm drained`. Names that begin with `m` are those of managers. */
function toNode(words: string): Node {
  const [id = '', ...traits] = words.split(' ')
  const has = (trait: string): boolean => traits.includes(trait)
  return Node.fromPartial({
    id,
    role: id.startsWith('m') ? NodeRole.MANAGER : NodeRole.WORKER,
    spec: {
      availability: has('drained') ? NodeAvailability.DRAIN : NodeAvailability.ACTIVE,
      annotations: { labels: Object.fromEntries(traits.map((trait) => [`essaim.${trait}`, 'true'])) },
    },
    status: { state: has('down') ? NodeState.DOWN : has('unknown') ? NodeState.UNKNOWN : NodeState.READY },
    description: {
      hostname: id,
      peerAddress: `${id}:2378`,
      diskNearlyFull: has('full'),
      platform: { os: 'linux', architecture: has('arm') ? 'aarch64' : 'x86_64' },
      resources: { memoryBytes: has('large') ? 2 ** 34 : 2 ** 31 },
    },
  })
}

const on = (constraint: string) => ({
  service: ServiceSpec.fromPartial({ task: { placement: { constraints: [constraint] } } }),
})

const CHOICES: readonly (readonly [string, string, Partial<BuildPlace>, string | RegExp])[] = [
  [
    'no manager builds for a user who is kept off the managers',
    'm1 builder, m2, w1 builder.shop',
    { workersOnly: true },
    'w1',
  ],
  ['a manager that is not the leader builds', 'm1, m2, w1 large', {}, 'm2'],
  ['the node with the cache builds', 'm1, m2 large', { cacheNodeIds: ['m1', 'm2'] }, 'm1'],
  ['without a cache, the node with the most memory builds', 'm1 large, m2', {}, 'm1'],
  ['a node that is down or full does not build', 'm1, m2 down, m3 full', { cacheNodeIds: ['m2'] }, 'm1'],
  ['a node that has just failed does not build', 'm1, m2', { cacheNodeIds: ['m2'], failedNodeIds: ['m2'] }, 'm1'],
  ['a drained manager builds instead of a worker', 'm1 drained, w1, w2 builder.shop', on('node.hostname==w2'), 'm1'],
  ['workers of another architecture do not outvote the builders', 'm1, w1 arm large, w2 arm', {}, 'm1'],
  [
    'a refusal names the label for the stack',
    'm1, w1 arm builder.bank',
    on('node.hostname==w1'),
    /essaim.builder.shop=true/,
  ],
  ['--workers-only makes no worker a builder', 'm1, w1', { workersOnly: true }, /essaim.builder.shop=true/],
  ["a worker with the stack's label builds while no manager can", 'm1 full, w1 builder.shop', {}, 'w1'],
  [
    'an image keeps its architecture in a mixed cluster',
    'm1, m2, w1 arm builder.shop',
    { architecture: 'arm64' },
    'w1',
  ],
  [
    'a manager packs mounted files, whatever the labels, the user and the architecture',
    'm1 drained, w1 arm builder',
    { spec: BuildSpec.fromPartial({ dockerfile: SHIPPED_DOCKERFILE }), workersOnly: true },
    'm1',
  ],
  ['a named platform decides', 'm1, m2 arm', { spec: BuildSpec.fromPartial({ platform: 'linux/amd64' }) }, 'm1'],
  [
    'only a node with the label builds, even if it is drained',
    'm1, w1 builder drained',
    { cacheNodeIds: ['m1'] },
    'w1',
  ],
  [
    'no other node builds while the one with the label is down',
    'm1, w1 builder down',
    {},
    /its builders \(w1\) is down/,
  ],
]

function choose(nodes: readonly string[], place: Partial<BuildPlace>): string {
  const all = nodes.map(toNode)
  const view = { list: () => all, byName: () => [] } as unknown as ReadView
  const build = { stack: 'shop', spec: BuildSpec.create(), service: undefined, workersOnly: false }
  const history = { cacheNodeIds: [], architecture: '', failedNodeIds: [], leaderId: 'm1' }
  return chooseBuildNode(view, { ...build, ...history, ...place }).id
}

for (const [name, nodes, place, expected] of CHOICES)
  test(name, () => {
    if (typeof expected === 'string') assert.equal(choose(nodes.split(', '), place), expected)
    else assert.throws(() => choose(nodes.split(', '), place), expected)
  })

test('a worker without a label gets no build, whatever it reports and whatever happens to the managers', async () => {
  const traits = fc.subarray(['arm', 'large', 'drained', 'full', 'down']).map((words) => words.join(' '))
  const place = fc.record({
    workersOnly: fc.boolean(),
    architecture: fc.constantFrom('', 'amd64', 'arm64'),
    cacheNodeIds: fc.subarray(['w1', 'm1']),
    failedNodeIds: fc.subarray(['m1']),
    service: fc.constantFrom(undefined, on('node.role==worker').service),
  })
  const property = fc.property(traits, traits, place, (manager, worker, chosen) => {
    try {
      return choose([`m1 ${manager}`, `w1 ${worker}`], chosen) === 'm1'
    } catch (error) {
      return error instanceof EssaimError
    }
  })
  await fc.assert(property, { numRuns: 1_000 })
})

test('a new leader gives copies to the managers that it has not heard from yet', () => {
  const all = ['m1 unknown', 'm2 down', 'm3 full', 'w1'].map(toNode)
  assert.deepEqual(listKeepingManagers({ list: () => all } as unknown as ReadView), ['m1'])
})

test('a worker keeps a copy only of the images that it may run', () => {
  const all = ['m1', 'w1', 'w2 down', 'w3'].map(toNode)
  const keepers = (constraint: string) =>
    listKeepingWorkers({ list: () => all } as unknown as ReadView, on(constraint).service)
  assert.deepEqual(keepers('node.role==manager'), [])
  assert.deepEqual(keepers('node.hostname!=w1'), ['w3'])
})

test('a built image ends up on two nodes, one of them a manager, and then stays there', async () => {
  const node = fc.record({ isManager: fc.boolean(), has: fc.boolean(), keeps: fc.boolean() })
  const property = fc.property(fc.array(node, { minLength: 1, maxLength: 6 }), (facts) => {
    fc.pre(facts.some(({ has }) => has))
    const only = (is: boolean) => new Set(is ? ['D'] : [])
    const nodes = facts.map(({ isManager, has, keeps }, index) => ({
      nodeId: `${index}`,
      isManager,
      digests: only(has),
      pulled: only(has),
      kept: only(keeps),
    }))
    const candidates = nodes.toSorted((a, b) => Number(b.isManager) - Number(a.isManager)).map(({ nodeId }) => nodeId)
    const round = (before: readonly ImageInventory[]): readonly ImageInventory[] => {
      const { keeperIds, newKeeperIds } = planKeepers('build.invalid/shop/web:1@D', before, candidates)
      return before.map((each) => {
        const keeps = [...keeperIds, ...newKeeperIds].includes(each.nodeId)
        return { ...each, digests: only(keeps || each.digests.has('D')), kept: only(keeps) }
      })
    }
    const settled = round(round(nodes))
    const keepers = settled.filter(({ kept }) => kept.size > 0)
    assert.equal(keepers.length, Math.min(2, nodes.length))
    assert.equal(
      keepers.some(({ isManager }) => isManager),
      nodes.some(({ isManager }) => isManager),
    )
    assert.deepEqual(round(settled), settled)
  })
  await fc.assert(property)
})

test('an image from a registry is protected where it was pulled, and is copied only to a node that may run it', () => {
  const none = new Set<string>()
  const it = new Set(['D'])
  const manager = { nodeId: 'm1', isManager: true, digests: none, pulled: none, kept: none }
  const worker = { ...manager, nodeId: 'w1', isManager: false, digests: it }
  const plan = (pulled: Set<string>) => planKeepers('web:1@D', [manager, { ...worker, pulled }], ['m1', 'w1'])
  assert.deepEqual(plan(it), { reference: 'web:1@D', keeperIds: ['w1'], newKeeperIds: [] })
  assert.deepEqual(plan(none).newKeeperIds, ['m1'])
  const nodes = [manager, { ...worker, pulled: it }, { ...manager, nodeId: 'w2', isManager: false }]
  assert.deepEqual(planKeepers('web:1@D', nodes, ['m1', 'w1', 'w2'], ['w1', 'w2']).newKeeperIds, ['w2'])
})

test('an image that a task awaits is copied to a manager that responds, if only workers have it', () => {
  const plan = (...holders: string[]) => {
    const nodes = ['m2', 'm3', 'w1', 'w2'].map((nodeId) => {
      const digests = new Set(holders.includes(nodeId) ? ['D'] : [])
      return { nodeId, isManager: nodeId.startsWith('m'), digests, pulled: digests, kept: digests }
    })
    return planManagerCopy('web:1@D', nodes, ['m1', 'm2', 'm3'])
  }
  assert.deepEqual(plan('w1', 'w2'), { reference: 'web:1@D', keeperIds: ['w1', 'w2'], newKeeperIds: ['m2'] })
  assert.deepEqual(plan('w1', 'm3').newKeeperIds, [])
  assert.deepEqual(plan().newKeeperIds, [])
})

const NO_BACKUPS = { peekBackups: async () => ({ items: [] }) }

test('a manager that is too busy to respond is still a source, if no other node has the image', async () => {
  const sources: unknown[] = []
  const peers = {
    managers: () => ['busy', 'm2'],
    askEach: async () => [{ nodeId: 'busy' }, { nodeId: 'm2', reply: {} }],
    call: async (_node: string, _call: string, { nodeIds }: { nodeIds: unknown }) => sources.push(nodeIds),
  }
  const images = [{ reference: 'app:1', registryAuth: '', nodeIds: ['m2'], count: 1 }]
  await deliver(
    { clock: new SimClock(), peers, control: NO_BACKUPS } as unknown as ImageParts,
    { images },
    new AbortController().signal,
  )
  assert.deepEqual(sources, [['busy']])
})

test('a worker that never finishes its fetch does not hold up a release', async () => {
  const clock = new SimClock()
  const nodeIds = ['hung', 'w2']
  const fetched = [] as string[]
  const peers = {
    managers: () => [],
    askEach: async () => nodeIds.map((nodeId) => ({ nodeId, reply: {} })),
    call: async (nodeId: string) => (nodeId === 'hung' ? new Promise(() => undefined) : fetched.push(nodeId)),
  }
  const images = Array.from({ length: 20 }, (_, at) => ({
    reference: `app:${at}`,
    registryAuth: '',
    nodeIds,
    count: 2,
  }))
  const delivered = deliver(
    { clock, peers, control: NO_BACKUPS } as unknown as ImageParts,
    { images },
    new AbortController().signal,
  )
  await clock.run(121_000)
  assert.equal(await Promise.race([delivered, setImmediate('waiting')]), undefined)
  assert.equal(fetched.length, 20)
})

test('services that share an image ask each node once, and fetch it once for each login', async () => {
  const nodeIds = ['w1', 'w2', 'w3']
  const calls = [] as string[]
  const peers = {
    managers: () => [],
    askEach: (ask: (nodeId: string) => Promise<unknown>) =>
      Promise.all(nodeIds.map(async (nodeId) => ({ nodeId, reply: await ask(nodeId) }))),
    async call(nodeId: string, name: string, { registryAuth = '' }) {
      calls.push(`${name} ${nodeId} ${registryAuth}`.trim())
      return {}
    },
  }
  const images = [
    { reference: 'app:1', registryAuth: '', nodeIds: ['w1', 'w2'], count: 1 },
    { reference: 'app:1', registryAuth: '', nodeIds: ['w1', 'w3'], count: 2 },
    { reference: 'app:1', registryAuth: 'login', nodeIds: ['w3'], count: 1 },
  ]
  await deliver(
    { clock: new SimClock(), peers, control: NO_BACKUPS } as unknown as ImageParts,
    { images },
    new AbortController().signal,
  )
  const fetches = ['w1', 'w3', 'w3 login'].map((each) => `images.fetch ${each}`)
  assert.deepEqual(calls.sort(), [...fetches, ...nodeIds.map((id) => `images.find ${id}`)])
})

test('a built image goes with its last release, and the cache with the last image of its service', () => {
  const [web, old, next] = ['web', 'old', 'next'].map((name) => `build.invalid/shop/${name}`)
  const [a, b] = ['a', 'b'].map((digit) => `sha256:${digit.repeat(64)}`)
  const kept = [`${web}:aaaaaaaaaaaa`, `${web}@${a}`, `${web}:cache-1`, `${next}:cccccccccccc`]
  const obsolete = [`${web}:bbbbbbbbbbbb`, `${web}@${b}`, `${old}:aaaaaaaaaaaa`, `${old}:cache-1`, `${old}:failed-1`]
  assert.deepEqual(findObsolete([...kept, ...obsolete], [`${web}:aaaaaaaaaaaa@${a}`], [next!]), obsolete)
})

test('a log hides a secret, however the output is divided', async () => {
  const secret = '{\n  //registry/:_authToken=npm_0123456789\r\n}\n'
  const filler = fc.constantFrom('', 'text', '\n', 'x'.repeat(65_530))
  const property = fc.property(filler, filler, fc.array(fc.integer({ min: 1, max: 40_000 })), (head, tail, sizes) => {
    let log = ''
    let rest = `${head}${secret}${tail}Bearer npm_0123456789 ${tail}`
    const output = new RedactedOutput([Buffer.from(secret)], (text) => (log += text))
    for (const size of sizes.flatMap((each) => [each, each % 7])) {
      output.write(rest.slice(0, size))
      rest = rest.slice(size)
    }
    output.write(rest)
    output.end()
    assert.equal(log.replaceAll(/\n+/g, ''), `${head}{  ***}${tail}Bearer *** ${tail}`.replaceAll('\n', ''))
  })
  await fc.assert(property, { numRuns: 50 })
})

test('a build cannot have so many lines of secrets that hiding them blocks its node', () => {
  const convert = (lines: number) => {
    const Build = {
      Context: `sha256:${'a'.repeat(64)}`,
      Dockerfile: 'FROM a',
      Secrets: { a: btoa('line\r\n'.repeat(lines)) },
    }
    return toBuilds('shop', [{ Spec: { Name: 'shop_web' }, Build }])
  }
  assert.equal(convert(4_000).builds.length, 1)
  assert.throws(() => convert(200_000), { code: 'bad-build', message: /5000 lines/ })
})

test('a disk without inodes has no room for a build', () => {
  const disk = { totalBytes: 2 ** 36, freeBytes: 2 ** 35 }
  assert.ok(computeRoom({ ...disk, totalInodes: 4e6, freeInodes: 9e4 }, DISK_LIMITS.reserve) < 0)
  assert.ok(computeRoom({ ...disk, totalInodes: 4e6, freeInodes: 2e5 }, DISK_LIMITS.reserve) > 0)
  assert.ok(computeRoom({ ...disk, totalInodes: 0, freeInodes: 0 }, DISK_LIMITS.reserve) > 0)
})

test('the images of a Dockerfile are those of the stages that the target needs', () => {
  const dockerfile = `ARG NODE=20
FROM node:$NODE-$TARGETARCH AS tools
RUN --mount=type=bind,from=alpine:3,target=/a --mount=type=cache,target=/b true
FROM golang AS unused
FROM tools AS more
FROM scratch AS web
COPY --from=more /a /
COPY --from=0 /a /
COPY --from=ghcr.io/astral-sh/uv /uv /`
  assert.deepEqual(
    listBuildInputs(dockerfile, { target: 'web', args: { NODE: '24' }, platform: 'linux/arm64' }).images.toSorted(),
    ['alpine:3', 'ghcr.io/astral-sh/uv', 'node:24-arm64'],
  )
})

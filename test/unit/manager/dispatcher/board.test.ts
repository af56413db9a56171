import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { AssignmentChange } from '../../../../proto/gen/dispatcher.ts'
import {
  AcmeCertificate,
  Cluster,
  GitSource,
  Network,
  Node,
  NodeState,
  PublishMode,
  Secret,
  Service,
  Task,
  TaskState,
} from '../../../../proto/gen/objects.ts'
import { AssignmentBoard } from '../../../../src/manager/dispatcher/assignments/board.ts'
import type { NodeFeed } from '../../../../src/manager/dispatcher/assignments/node-feed.ts'
import { createStore, type Store, type WriteView } from '../../../../src/manager/store/index.ts'
import { assignedTask } from '../../../kit/manager-group.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

interface Fixture {
  readonly store: Store
  readonly board: AssignmentBoard
  write(change: (view: WriteView) => void): Promise<void>
  /** Returns the node's pending changes, as `+kind id` and `-kind id`. */
  news(feed: NodeFeed): readonly string[]
}

async function setUp(): Promise<Fixture> {
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock: new ManualClock() })
  proposer.attach(store)
  const write = (change: (view: WriteView) => void): Promise<void> =>
    store.update((view) => {
      change(view)
    })
  await write((view) => {
    for (const [at, id] of ['w1', 'w2', 'w3'].entries()) {
      view.create(
        'node',
        Node.fromPartial({ id, ordinal: at + 1, description: { hostname: id, dataPathAddress: `192.0.2.${at + 1}` } }),
      )
    }
    for (const id of ['net1', 'net2'])
      view.create('network', Network.fromPartial({ id, spec: { annotations: { name: id } }, vni: 4096 }))
    view.create(
      'network',
      Network.fromPartial({ id: 'ing', spec: { annotations: { name: 'ingress' }, ingress: true }, vni: 4095 }),
    )
    view.create(
      'secret',
      Secret.fromPartial({ id: 's1', spec: { annotations: { name: 'key' }, data: Buffer.from('x') } }),
    )
  })
  const board = new AssignmentBoard(store, {
    onDirty: () => undefined,
    onFault: () => undefined,
    issueTicket: (nodeId, digest) => `${nodeId} ${digest}`,
  })
  store.onCommit((commit) => board.apply(commit))
  return {
    store,
    board,
    write,
    news(feed) {
      board.flush()
      const lines = [...feed.pending.values()].map(line)
      feed.pending.clear()
      return lines.sort()
    },
  }
}

function line(change: AssignmentChange): string {
  const item = change.item
  const sign = change.removed ? '-' : '+'
  if (item === undefined) return '?'
  switch (item.$case) {
    case 'peer':
      return `${sign}peer ${item.value.nodeId}`
    case 'service':
      return `${sign}service ${item.value.serviceId}/${item.value.networkId}`
    case 'endpoint':
      return `${sign}endpoint ${item.value.taskId}/${item.value.networkId}${item.value.serving ? ' serving' : ''}`
    case 'image':
      return `${sign}image ${item.value.digest}`
    default:
      return `${sign}${item.$case} ${'id' in item.value ? item.value.id : ''}`
  }
}

const onNetwork = (
  id: string,
  nodeId: string,
  networkId: string,
  more: Parameters<typeof assignedTask>[0] = {},
): Task => assignedTask({ id, nodeId, networks: [{ networkId, addresses: ['10.0.0.5/24'] }], ...more })

const setState = (view: WriteView, id: string, state: TaskState): void => {
  const task = view.get('task', id)
  if (task?.status !== undefined) view.update('task', { ...task, status: { ...task.status, state } })
}

test('a node receives only its own tasks', async () => {
  const { board, write, news } = await setUp()
  const feed = board.open('w1')
  assert.deepEqual(news(feed), ['+peer w1'])
  await write((view) => {
    view.create('task', assignedTask({ id: 't1', nodeId: 'w1' }))
    view.create('task', assignedTask({ id: 't2', nodeId: 'w2' }))
    view.create('task', assignedTask({ id: 't3', nodeId: 'w1', status: { state: TaskState.PENDING } }))
  })
  assert.deepEqual(news(feed), ['+task t1'])
})

test('a task is marked as a preview because of its stack, and not because of its OOM score', async () => {
  const { board, write } = await setUp()
  const spec = { runtime: { $case: 'container', value: { oomScoreAdj: 1_000 } } } as const
  await write((view) => {
    view.create(
      'gitSource',
      GitSource.fromPartial({ id: 'shop', branches: [{ stack: 'shop' }, { stack: 'shop-fix' }] }),
    )
    for (const id of ['shop', 'shop-fix']) {
      const serviceAnnotations = { labels: { 'com.docker.stack.namespace': id } }
      view.create('task', assignedTask({ id, nodeId: 'w1', spec, serviceAnnotations }))
    }
  })
  const sent = [...board.open('w1').pending.values()]
  const previews = sent.flatMap(({ item }) => (item?.$case === 'task' && item.value.isPreview ? item.value.id : []))
  assert.deepEqual(previews, ['shop-fix'])
})

test("a node's own status reports are not sent back to it", async () => {
  const { board, write, news } = await setUp()
  const feed = board.open('w1')
  await write((view) => view.create('task', assignedTask({ id: 't1', nodeId: 'w1' })))
  news(feed)
  await write((view) => setState(view, 't1', TaskState.PREPARING))
  assert.deepEqual(news(feed), [])
  await write((view) => {
    const task = view.get('task', 't1')
    if (task !== undefined) view.update('task', { ...task, desiredState: TaskState.SHUTDOWN })
  })
  assert.deepEqual(news(feed), ['+task t1'])
})

test('a secret is sent with its first task and removed with its last', async () => {
  const { board, write, news } = await setUp()
  const feed = board.open('w1')
  news(feed)
  const secret = { objectId: 's1', objectName: 'key', file: { name: 'key' } }
  const spec = { runtime: { $case: 'container', value: { image: 'busybox', secrets: [secret] } } } as const
  await write((view) => {
    view.create('task', assignedTask({ id: 't1', nodeId: 'w1', spec }))
    view.create('task', assignedTask({ id: 't2', nodeId: 'w1', slot: 2, spec }))
  })
  assert.deepEqual(news(feed), ['+secret s1', '+task t1', '+task t2'])
  await write((view) => setState(view, 't1', TaskState.FAILED))
  assert.deepEqual(news(feed), [])
  await write((view) => setState(view, 't2', TaskState.COMPLETE))
  assert.deepEqual(news(feed), ['-secret s1'])
})

test('a node without tasks receives the private keys of HTTPS certificates', async () => {
  const { board, write } = await setUp()
  const feed = board.open('w1')
  await write((view) => {
    view.create(
      'cluster',
      Cluster.fromPartial({ id: 'c1', spec: { annotations: { name: 'default' } }, http: { enabled: true } }),
    )
    view.create('acmeCertificate', AcmeCertificate.fromPartial({ id: 'shop.example', issued: { keyPem: 'the key' } }))
  })
  board.flush()
  const keys = [...feed.pending.values()].flatMap(({ item }) =>
    item?.$case === 'httpCertificate' ? item.value.keyPem : [],
  )
  assert.deepEqual(keys, ['the key'])
})

test("a node has the key of the dashboard's certificate only while it is a manager", async () => {
  const { board, write } = await setUp()
  const feed = board.open('w1')
  const hasKey = (): boolean => JSON.stringify([...feed.pending.values()]).includes('the key')
  const setManager = (manager: Node['manager']) =>
    write((view) => view.update('node', { ...view.get('node', 'w1')!, manager }))
  await write((view) => {
    const settings = { http: { enabled: true }, api: { dashboardDomain: 'cluster.example' } }
    view.create('cluster', Cluster.fromPartial({ id: 'c1', spec: { annotations: { name: 'default' } }, ...settings }))
    view.create(
      'acmeCertificate',
      AcmeCertificate.fromPartial({ id: 'cluster.example', issued: { keyPem: 'the key' } }),
    )
  })
  assert.equal(hasKey(), false)
  await setManager(Node.fromPartial({ manager: {} }).manager)
  assert.equal(hasKey(), true)
  await setManager(undefined)
  assert.equal(hasKey(), false)
  await write((view) => view.remove('acmeCertificate', 'cluster.example'))
  assert.equal(hasKey(), false)
})

test('a network with all its endpoints and peers comes with the first task there', async () => {
  const { board, write, news } = await setUp()
  await write((view) => {
    view.create('task', onNetwork('far', 'w2', 'net1', { status: { state: TaskState.RUNNING } }))
    view.create(
      'service',
      Service.fromPartial({
        id: 'web',
        spec: { annotations: { name: 'web' }, task: { networks: [{ target: 'net1' }] } },
      }),
    )
  })
  const feed = board.open('w1')
  assert.deepEqual(news(feed), ['+peer w1'])
  await write((view) => view.create('task', onNetwork('near', 'w1', 'net1')))
  assert.deepEqual(news(feed), [
    '+endpoint far/net1 serving',
    '+endpoint near/net1',
    '+network net1',
    '+peer w2',
    '+service web/net1',
    '+task near',
  ])
  await write((view) => setState(view, 'near', TaskState.RUNNING))
  assert.deepEqual(news(feed), ['+endpoint near/net1 serving'])
  await write((view) => setState(view, 'near', TaskState.FAILED))
  assert.deepEqual(news(feed), ['-network net1', '-peer w2'])
})

test('a change on a network reaches the nodes that are on it, and only those', async () => {
  const { board, write, news } = await setUp()
  const on = board.open('w1')
  const off = board.open('w2')
  await write((view) => {
    view.create('task', onNetwork('a', 'w1', 'net1'))
    view.create('task', onNetwork('b', 'w2', 'net2'))
  })
  news(on)
  news(off)
  await write((view) => view.create('task', onNetwork('c', 'w3', 'net1')))
  assert.deepEqual(news(on), ['+endpoint c/net1', '+peer w3'])
  assert.deepEqual(news(off), [])
})

test("withdrawing or stopping tasks do not serve, and a dead node's endpoints are removed until it returns", async () => {
  const { board, write, news } = await setUp()
  const feed = board.open('w1')
  const running = { status: { state: TaskState.RUNNING } }
  await write((view) => {
    view.create('task', onNetwork('near', 'w1', 'net1', running))
    view.create('task', onNetwork('withdrawn', 'w2', 'net1', running))
    view.create('task', onNetwork('stopping', 'w2', 'net1', running))
    view.create('task', onNetwork('dead', 'w3', 'net1', running))
  })
  news(feed)
  await write((view) => {
    const withdrawn = view.get('task', 'withdrawn')
    const stopping = view.get('task', 'stopping')
    const node = view.get('node', 'w3')
    if (withdrawn !== undefined) view.update('task', { ...withdrawn, withdrawing: true })
    if (stopping !== undefined) view.update('task', { ...stopping, desiredState: TaskState.SHUTDOWN })
    if (node !== undefined)
      view.update('node', { ...node, status: { state: NodeState.DOWN, message: '', address: '', restartGraceMs: 0 } })
  })
  assert.deepEqual(news(feed), [
    '+endpoint stopping/net1',
    '+endpoint withdrawn/net1',
    '-endpoint dead/net1',
    '-peer w3',
  ])
  await write((view) => {
    const node = view.get('node', 'w3')
    if (node !== undefined)
      view.update('node', { ...node, status: { state: NodeState.READY, message: '', address: '', restartGraceMs: 0 } })
  })
  assert.deepEqual(news(feed), ['+endpoint dead/net1 serving', '+peer w3'])
})

test('a node that is marked as down still receives its own endpoints', async () => {
  const { board, write, news } = await setUp()
  await write((view) => {
    for (const [id, nodeId] of [
      ['own', 'w1'],
      ['replaced', 'w1'],
      ['other', 'w2'],
    ] as const) {
      view.create('task', onNetwork(id, nodeId, 'net1'))
      setState(view, id, TaskState.RUNNING)
    }
  })
  const other = board.open('w2')
  news(other)
  const setNode = (state: NodeState): Promise<void> =>
    write((view) => {
      const node = view.get('node', 'w1')
      if (node !== undefined)
        view.update('node', { ...node, status: { state, message: '', address: '', restartGraceMs: 0 } })
    })
  await setNode(NodeState.DOWN)
  assert.deepEqual(news(other), ['-endpoint own/net1', '-endpoint replaced/net1', '-peer w1'])
  const back = board.open('w1')
  const whole = news(back).filter((entry) => entry.includes('endpoint'))
  assert.deepEqual(whole, [
    '+endpoint other/net1 serving',
    '+endpoint own/net1 serving',
    '+endpoint replaced/net1 serving',
  ])
  await write((view) => {
    const task = view.get('task', 'replaced')
    if (task !== undefined) view.update('task', { ...task, desiredState: TaskState.SHUTDOWN })
  })
  assert.deepEqual(news(back), ['+endpoint replaced/net1', '+task replaced'])
  await setNode(NodeState.READY)
  assert.deepEqual(news(back), ['+endpoint own/net1 serving', '+endpoint replaced/net1'])
  news(other)
  await setNode(NodeState.DOWN)
  assert.deepEqual(
    news(back),
    ['+endpoint own/net1 serving', '+endpoint replaced/net1'],
    'wrongly marked as down: its session goes on',
  )
  assert.deepEqual(news(other), ['-endpoint own/net1', '-endpoint replaced/net1', '-peer w1'])
  await write((view) => {
    setState(view, 'own', TaskState.FAILED)
  })
  assert.deepEqual(news(back), ['-endpoint own/net1'])
})

test('every node receives the ingress network and all peers while a mesh port exists', async () => {
  const { board, write, news } = await setUp()
  const feed = board.open('w1')
  news(feed)
  await write((view) =>
    view.create(
      'service',
      Service.fromPartial({
        id: 'web',
        spec: { annotations: { name: 'web' } },
        endpoint: {
          ports: [{ publishedPort: 8080, targetPort: 80, mode: PublishMode.INGRESS }],
          virtualIps: [{ networkId: 'ing', address: '10.0.0.9/16' }],
        },
      }),
    ),
  )
  assert.deepEqual(news(feed), ['+network ing', '+peer w2', '+peer w3', '+service web/ing'])
  const later = board.open('w2')
  assert.deepEqual(news(later), ['+network ing', '+peer w1', '+peer w2', '+peer w3', '+service web/ing'])
  await write((view) => view.remove('service', 'web'))
  assert.deepEqual(news(feed), ['-network ing', '-peer w2', '-peer w3'])
})

test('a network left and joined again within one frame is sent as removed first', async () => {
  const { board, write, store } = await setUp()
  const feed = board.open('w1')
  await write((view) => {
    view.create('task', onNetwork('near', 'w1', 'net1'))
    view.create('task', onNetwork('gone', 'w2', 'net1'))
  })
  board.flush()
  feed.pending.clear()
  await write((view) => setState(view, 'near', TaskState.FAILED))
  await write((view) => setState(view, 'gone', TaskState.FAILED))
  await write((view) => view.create('task', onNetwork('next', 'w1', 'net1')))
  board.flush()
  const lines = [...feed.pending.values()].map(line)
  assert.ok(lines.indexOf('-network net1') < lines.indexOf('+network net1'), lines.join())
  assert.ok(!lines.includes('+endpoint gone/net1'))
  assert.equal(
    store.view((view) => view.count('task')),
    3,
  )
})

test('the increments add up to the complete set', async () => {
  const { board, write, news } = await setUp()
  const feed = board.open('w1')
  const held = new Set<string>()
  const follow = (): void => {
    for (const text of news(feed)) {
      const key = text.slice(1).replace(' serving', '')
      if (text.startsWith('-network'))
        for (const each of [...held]) if (each.endsWith(`/${key.split(' ')[1]}`)) held.delete(each)
      if (text.startsWith('-')) held.delete(key)
      else held.add(key)
    }
  }
  follow()
  for (let round = 0; round < 60; round += 1) {
    await write((view) => {
      const id = `t${round % 7}`
      const node = `w${(round % 3) + 1}`
      const network = round % 2 === 0 ? 'net1' : 'net2'
      const existing = view.get('task', id)
      if (existing === undefined) view.create('task', onNetwork(id, node, network))
      else if (round % 5 === 0) view.remove('task', id)
      else setState(view, id, round % 4 === 0 ? TaskState.FAILED : TaskState.RUNNING)
    })
    if (round % 3 === 0) follow()
  }
  follow()
  const whole = news(board.open('w1')).map((text) => text.slice(1).replace(' serving', ''))
  assert.deepEqual([...held].sort(), whole.sort())
})

test('a new task brings a new ticket for its image, because the earlier one may no longer be valid', async () => {
  const { board, write, news } = await setUp()
  const feed = board.open('w1')
  const spec = { runtime: { $case: 'container', value: { image: 'web@sha256:1' } } } as const
  news(feed)
  for (const id of ['t1', 't2']) {
    await write((view) => view.create('task', assignedTask({ id, nodeId: 'w1', spec })))
    assert.deepEqual(news(feed), ['+image sha256:1', `+task ${id}`])
  }
  await write((view) => setState(view, 't2', TaskState.RUNNING))
  assert.deepEqual(news(feed), [])
})

test('once a stack is contained, nodes learn only valid addresses and ports of all others', async () => {
  const { board, write } = await setUp()
  const feed = board.open('w1')
  const readKnown = () => {
    const item = feed.pending.get('addresses:w2')?.item
    if (item?.$case !== 'nodeAddresses') return undefined
    return [...item.value.addresses, ...item.value.ports.map(({ publishedPort }) => publishedPort)]
  }
  await write((view) => {
    const node = view.get('node', 'w2')!
    const addresses = { values: ['192.0.2.2', 'FD00:0::2', 'fd00::2', '1.2.3.999', 'a:b accept'] }
    view.update('node', { ...node, description: { ...node.description!, peerAddress: '[fd00::3]:2378', addresses } })
    const ports = [8080, 70_000].map((publishedPort) => ({ publishedPort, mode: PublishMode.HOST }))
    view.create('task', Task.fromPartial({ id: 't', nodeId: 'w2', status: { state: TaskState.RUNNING, ports } }))
  })
  assert.equal(readKnown(), undefined)
  await write((view) =>
    view.create('stackSettings', { id: 'shop', meta: undefined, contained: true, outdatedServiceIds: [] }),
  )
  assert.deepEqual(readKnown(), ['fd00::3', '192.0.2.2', 'fd00::2', 8080])
  await write((view) => view.remove('task', 't'))
  assert.deepEqual(readKnown(), ['fd00::3', '192.0.2.2', 'fd00::2'])
})

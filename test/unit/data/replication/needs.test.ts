import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MountType, Service } from '../../../../proto/gen/objects.ts'
import { TaskNeeds } from '../../../../proto/gen/replication.ts'
import { listVolumeNeeds, ReplicaNeeds } from '../../../../src/manager/replication/needs.ts'
import { service, storeWith, task, volume } from '../../manager/volumes/world.ts'

const mounts = [
  { type: MountType.VOLUME, source: 'data', target: '/data' },
  { type: MountType.BIND, source: '/srv/keys', target: '/keys' },
]
const runtime = { $case: 'container', value: { image: 'db:1', registryAuth: 'login', mounts } } as const
const resources = { reservations: { memoryBytes: 60 } }
const db = Service.fromPartial({ id: 'db', spec: { annotations: { name: 'db' }, task: { runtime, resources } } })
const reportOf = (ofImage: string, ofPath: string): TaskNeeds =>
  TaskNeeds.fromPartial({
    items: [
      { image: 'db:1', problem: ofImage },
      { hostPath: '/srv/keys', problem: ofPath },
    ],
  })

/** The volume is on node a, and node b has a replica. */
async function scene({ isFull = false, lacks = '' } = {}) {
  const big = service('big', { sources: [], memoryBytes: 60 })
  const copied = volume('data@a', { db: [1] }, { replication: { copies: [{ nodeId: 'b', ...(lacks && { lacks }) }] } })
  const tasks = [task(db, 1, { nodeId: 'a' }), ...(isFull ? [task(big, 1, { nodeId: 'b' })] : [])]
  const store = await storeWith({ services: [db, big], tasks, volumes: [copied] })
  const needs = new ReplicaNeeds(() => 'ticket')
  return {
    needs,
    findLack: () => store.view((view) => needs.findLack(view, copied, 'b')),
    findLogin: () => store.view((view) => needs.listFor('b', listVolumeNeeds(view, copied))).items[0]?.registryAuth,
  }
}

for (const [what, report, isFull, expected] of [
  ['everything', reportOf('', ''), false, /^$/],
  ['no image', reportOf('fetching it', ''), false, /^lacks the image db:1 \(fetching it\)$/],
  ['no host directory', reportOf('', 'it does not exist'), false, /^lacks the host path \/srv\/keys/],
  ['not looked yet', TaskNeeds.create(), false, /not checked yet/],
  ['no memory left', reportOf('', ''), true, /^cannot take the tasks: insufficient memory/],
] as const)
  test(`the node of a replica that has ${what} is assessed accordingly`, async () => {
    const { needs, findLack } = await scene({ isFull })
    needs.hear('b', report)
    assert.match(findLack(), expected)
  })

test('the node of a replica gets the login only while it lacks the image', async () => {
  const { needs, findLogin } = await scene()
  assert.equal(findLogin(), 'login')
  needs.hear('b', reportOf('', ''))
  assert.equal(findLogin(), '')
})

test('a new leader believes the stored lack until the node renews', async () => {
  const { needs, findLack } = await scene({ lacks: 'cannot take the tasks: insufficient memory' })
  assert.match(findLack(), /insufficient memory/)
  needs.hear('b', { items: [] })
  assert.match(findLack(), /not checked yet/)
})

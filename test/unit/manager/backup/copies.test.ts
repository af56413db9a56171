import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MountType, type DeepPartial, type Mount, type Volume } from '../../../../proto/gen/objects.ts'
import {
  findSharedWrites,
  listUncopied,
  planCopies,
  startCopies,
  dropCopies,
} from '../../../../src/manager/backup/copies.ts'
import { claimVolumes } from '../../../../src/manager/volumes/index.ts'
import { toUser } from '../../../../src/manager/volumes/mounts.ts'
import { named, scene, service, volume } from './scene.ts'

type Mounts = readonly DeepPartial<Mount>[]

const labelsOf = (stack: string) => ({ 'com.docker.stack.namespace': stack })
const onShare = (source: string, device: string): DeepPartial<Mount> => ({
  ...named(source),
  volume: { driverOptions: { type: 'nfs', o: 'addr=192.0.2.9', device } },
})
const directory = (source: string, readOnly = false) => ({ type: MountType.BIND, source, target: source, readOnly })

/** Both stacks have the service `web` with the volume `db`, and these further mounts. */
async function stacks(ofShop: Mounts, ofStaging: Mounts, volumes: readonly Volume[] = []) {
  const shop = service('shop_web', [named('shop_db'), ...ofShop], labelsOf('shop'))
  const staging = service('staging_web', [named('staging_db'), ...ofStaging], labelsOf('staging'))
  const { store } = await scene([shop], [volume('shop_db', ['shop_web'], { labels: labelsOf('shop') }), ...volumes])
  return { store, staging, request: { from: 'shop', to: 'staging', specs: [staging.spec!] } }
}

const SHARING: Readonly<Record<string, readonly [Mounts, Mounts, readonly string[]]>> = {
  'an external volume': [[named('uploads')], [named('uploads')], ['the volume uploads']],
  'the same share under two names': [
    [onShare('shop_up', ':/up')],
    [onShare('staging_up', ':/up')],
    ['the volume staging_up'],
  ],
  'a host directory': [[directory('/srv/up')], [directory('/srv/up')], ['the host directory /srv/up']],
  'a host directory that the original only reads': [[directory('/srv/up', true)], [directory('/srv/up')], []],
  'a host directory that it only reads': [[directory('/srv/up')], [directory('/srv/up', true)], []],
  'a socket': [[directory('/var/run/docker.sock')], [directory('/var/run/docker.sock')], []],
  'a share of its own': [[onShare('shop_up', ':/up')], [onShare('staging_up', ':/staging')], []],
  'a volume that is named after its service': [[named('{{.Service.Name}}')], [named('{{.Service.Name}}')], []],
}

for (const [what, [ofShop, ofStaging, expected]] of Object.entries(SHARING))
  test(`a new stack with ${what} ${expected.length > 0 ? 'would' : 'would not'} change the data of the original`, async () => {
    const { store, request } = await stacks(ofShop, ofStaging)
    assert.deepEqual(
      store.view((view) => findSharedWrites(view, request)),
      expected,
    )
  })

test('the volumes of the new stack that get no copy are named', async () => {
  const ofStaging = [named('staging_new'), onShare('staging_up', ':/staging'), { ...named('fonts'), readOnly: true }]
  const { store, request } = await stacks([onShare('shop_up', ':/up')], ofStaging)
  assert.deepEqual(
    store.view((view) => listUncopied(request, planCopies(view, request))),
    ['staging_new', 'staging_up'],
  )
})

test('a volume that is named after an earlier hostname is copied, and the new task gets the copy', async () => {
  const fields = { labels: labelsOf('shop'), namedFor: { nodeId: 'a', hostname: 'old' } }
  const [ofShop = [], ofStaging = []] = ['shop', 'staging'].map((stack) => [named(`${stack}_{{.Node.Hostname}}`)])
  const { store, request, staging } = await stacks(ofShop, ofStaging, [volume('shop_old', ['shop_web'], fields)])
  let count = 0
  const names = await store.update((view) => {
    startCopies(view, planCopies(view, request), { newId: () => `id${(count += 1)}`, nowMs: 0 })
    const ids = claimVolumes(view, { ...toUser(staging, 1), nodeId: '' }, view.get('node', 'a')!)
    return ids.map((id) => view.get('volume', id)?.name)
  })
  assert.deepEqual(names, ['staging_db', 'staging_old'])
})

test('an existing volume is untouched if its copy is given up, also when no service uses it', async () => {
  const existing = volume('staging_db', [], { labels: labelsOf('staging') })
  const { store, request, staging } = await stacks([], [], [existing])
  await store.update((view) => {
    assert.equal(view.get('service', staging.id), undefined)
    const started = startCopies(view, planCopies(view, request), { newId: () => 'copy', nowMs: 0 })
    assert.match(view.get('volume', existing.id)?.operation?.keepAs ?? '', /^staging_db\.before-restore-/)
    dropCopies(view, started, 0)
    const { operation, removing, dataId } = view.get('volume', existing.id)!
    assert.deepEqual([operation, removing, dataId], [undefined, false, existing.dataId])
  })
})

test("a copy never replaces another stack's volume", async () => {
  const { store, request } = await stacks([], [], [volume('staging_db', [], { labels: labelsOf('bank') })])
  assert.throws(() => store.view((view) => planCopies(view, request)), { code: 'volume-exists' })
})

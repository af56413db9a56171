import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CreateLinkRequest } from '../../../../proto/gen/control.ts'
import { ApiSettings, StoredUser } from '../../../../proto/gen/objects.ts'
import { call, startCluster } from './cluster.ts'

test('a request for a link fails if its caller was renewed or removed while it was on its way', async (t) => {
  const cluster = await startCluster()
  t.after(() => cluster.stop())
  const { store, control } = cluster
  const admin = (id: string): StoredUser =>
    StoredUser.create({
      id,
      spec: { annotations: { name: id }, role: 'admin' },
      certificates: [{ fingerprint: 'new', notAfterMs: 2 ** 45 }],
    })
  await store.update((view) => {
    view.update('cluster', { ...view.cluster()!, api: ApiSettings.create({ dashboardDomain: 'a.org' }) })
    for (const id of ['anna', 'ben']) view.create('user', admin(id))
  })
  const ask = (userId: string, proof: string): Promise<unknown> =>
    control.createLink(CreateLinkRequest.create({ user: 'ben', codeHash: 'h', caller: { userId, proof } }), call)
  await ask('anna', 'new')
  await assert.rejects(ask('anna', 'stolen'), { code: 'certificate-unknown' })
  await assert.rejects(ask('removed', 'new'), { code: 'certificate-unknown' })
})

/** Delegation adds only grants that widen nothing, and that cover nothing of another stack. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService, PutUserRequest } from '../../../../proto/gen/control.ts'
import { HttpSettings, Mount, MountType, type DeepPartial } from '../../../../proto/gen/objects.ts'
import { ProblemsRequest, type ProblemList } from '../../../../proto/gen/status.ts'
import { containerOf } from '../../../../src/manager/facts/service-state.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { findAccount, formatOptions, listGrants } from '../../../../src/shared/access/index.ts'
import { beginGrantReviews, beginImageReviews } from '../../../../src/manager/access/grant-reviews.ts'
import type { ServiceSketch } from '../../../sim/release-scene.ts'
import { grant, Team, toChangedRequest, type Lists } from './team.ts'

type Sketch = ServiceSketch & { readonly mount?: DeepPartial<Mount> }

function toStack(name: string, { mount, ...sketch }: Sketch) {
  const mounts = [Mount.fromPartial({ type: MountType.VOLUME, target: '/files', ...mount })]
  const stack = { name, services: { web: { replicas: 0, ...sketch } } }
  return toChangedRequest(stack, {}, (spec) => (mount ? withContainer(spec, { mounts }) : spec))
}

async function startWith(shop: Sketch, bank?: Sketch): Promise<Team> {
  const team = await Team.start()
  if (bank) await team.scene.deploy(toStack('bank', bank))
  await team.scene.deploy(toStack('shop', shop))
  return team
}

const readGrants = ({ scene }: Team): string => formatOptions(listGrants(findAccount(scene.view, 'shop')))
const planAsDeployer = (team: Team, sketch: Sketch) => team.as('ann', (scene) => scene.plan(toStack('shop', sketch)))

const routed = (key: string, value: string): Sketch => ({ host: 'a.test', labels: { [`traefik.http.${key}`]: value } })
const BLOG = routed('routers.r.rule', 'Host(`a.test`) && PathPrefix(`/blog`)')
const READS_MEDIA = { mount: { source: 'media', readOnly: true } }

const WIDE: Readonly<Record<string, { shop: Sketch; bank?: Sketch; needs: Lists; allows: RegExp }>> = {
  'a part of a host': { shop: BLOG, needs: { Domains: ['a.test'] }, allows: /every path of a.test, and not only/ },
  'a host of which another stack serves a part': {
    shop: { host: 'a.test' },
    bank: BLOG,
    needs: { Domains: ['a.test'] },
    allows: /including those that others serve/,
  },
  "another stack's volume": {
    shop: { mount: { source: 'bank_site', readOnly: true } },
    needs: { Volumes: ['bank_site:ro'] },
    allows: /read all files of the volume bank_site, which belongs to the stack bank/,
  },
  'a volume that another stack mounts': {
    shop: { uploads: ['media'] },
    bank: READS_MEDIA,
    needs: { Volumes: ['media'] },
    allows: /read and change .* which the service bank_web uses/,
  },
  'a part of a volume': {
    shop: { mount: { source: 'media', volume: { subpath: 'shop' } } },
    needs: { Volumes: ['media'] },
    allows: /of which it mounts only a part/,
  },
  "a directory around another stack's": {
    shop: { directory: '/srv' },
    bank: { directory: '/srv/bank' },
    needs: { HostFolders: ['/srv'] },
    allows: /all files in \/srv, which the service bank_web uses/,
  },
  "another stack's network": {
    shop: { guestOf: 'bank_default' },
    bank: {},
    needs: { Networks: ['bank_default'] },
    allows: /reach everything on the network bank_default/,
  },
  "another stack's middleware": {
    shop: routed('routers.r.middlewares', 'key'),
    bank: { ...routed('middlewares.key.headers.customrequestheaders.x-key', 'sesame'), host: 'bank.test' },
    needs: { Middlewares: ['key'] },
    allows: /the middleware key of bank_web/,
  },
}

for (const [what, { shop, bank, needs, allows }] of Object.entries(WIDE))
  test(`a stack that uses ${what} is delegated only after the printed command`, async () => {
    const team = await startWith(shop, bank)
    const message = await team.add('ann').then(() => assert.fail('the stack was delegated'), String)
    assert.match(message, allows)
    assert.deepEqual([team.isDelegated, readGrants(team)], [false, ''])
    await grant(team.scene, needs)
    assert.ok(message.includes(`"essaim stack grant shop ${readGrants(team)}"`), message)
    await planAsDeployer(team, { ...shop, image: 'app:2' })
  })

test('a monitoring agent that mounts the whole host does not make a directory shared', async () => {
  const team = await startWith({ directory: '/srv/shop' }, {})
  const mounts = [Mount.create({ type: MountType.BIND, source: '/', target: '/host', readOnly: true })]
  await team.scene.update('bank_web', (spec) => withContainer(spec, { mounts }))
  await team.add('ann')
  assert.equal(readGrants(team), '--host-folder /srv/shop')
})

test('a delegation grants no image', async () => {
  const team = await startWith({})
  await team.add('ann')
  assert.equal(readGrants(team), '')
})

test('a loopback port and a read-only volume stay so', async () => {
  const sketch = { port: 5000, address: '127.0.0.1', ...READS_MEDIA }
  const team = await startWith(sketch)
  await team.as('ann', (scene) => scene.deploy(toStack('shop', { ...sketch, image: 'app:2' })))
  assert.equal(readGrants(team), '--port 127.0.0.1:5000 --volume media:ro')
  await assert.rejects(planAsDeployer(team, { port: 5000 }), /--port 5000"/)
  await assert.rejects(planAsDeployer(team, { port: 5000, address: '10.0.0.0/8' }), /--port 10.0.0.0\/8:5000"/)
  await assert.rejects(planAsDeployer(team, { uploads: ['media'] }), /may not write to the volume media/)

  // The node writes to the volume for a seed, and to copy the image's files.
  const seeded = { ...READS_MEDIA.mount, volume: { seed: { image: 'app:2' } } }
  await assert.rejects(planAsDeployer(team, { mount: seeded }), /may not write to the volume media/)
  assert.equal(containerOf(team.scene.service('shop_web')?.spec)?.mounts[0]?.volume?.noCopy, true)
})

test('the status asks for a review of each wide grant from before the upgrade, until an admin decides', async () => {
  const team = await startWith({ ...BLOG, ...READS_MEDIA, port: 5000, address: '127.0.0.1' })
  const { scene } = team
  const listReviews = async (): Promise<readonly string[]> => {
    const { problems } = await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())
    const reviews = problems.filter(({ kind }) => kind === 'unreviewed-grant')
    return reviews.map(({ advice }) => /revoke shop (.*)"/.exec(advice)?.[1] ?? '').sort()
  }
  const grants = { Domains: ['a.test'], Ports: ['5000', '6000'], Volumes: ['media'] }
  await grant(scene, grants)
  await team.add('ann')
  assert.deepEqual(await listReviews(), [])
  await scene.write(beginGrantReviews)
  await team.as('ann', () => scene.deploy(toStack('shop', { host: 'a.test', uploads: ['media'], port: 5000 })))
  assert.deepEqual(await listReviews(), ['--domain a.test', '--port 5000', '--volume media'])

  const { id: reference, meta, spec } = await grant(scene, { ...grants, Volumes: ['media:ro'] })
  const reviewed = { values: ['Domains=a.test'] }
  await scene.ask(ControlService.putUser, PutUserRequest.create({ reference, version: meta!.version, spec, reviewed }))
  assert.deepEqual(await listReviews(), ['--port 5000'])

  await grant(scene, { ...grants, Images: ['app'] })
  await scene.write(beginImageReviews)
  assert.deepEqual(await listReviews(), ['--image app', '--port 5000'])
})

test('the directory of the command for DNS challenges can only be granted read-only', async () => {
  const team = await startWith({ directory: '/srv/tools' })
  const http = HttpSettings.fromPartial({ acme: { dnsProvider: '/srv/tools/dns.sh' } })
  await team.scene.write((view) => view.update('cluster', { ...view.cluster()!, http }))
  await assert.rejects(team.add('ann'), { code: 'granted-command' })
  await assert.rejects(grant(team.scene, { HostFolders: ['/srv'] }), { code: 'granted-command' })
  await grant(team.scene, { HostFolders: ['/srv/tools:ro'] })
})

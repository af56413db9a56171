/** A Compose file that mounts Docker's socket, as for its own Traefik. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeAvailability } from '../../../../proto/gen/objects.ts'
import { containerOf } from '../../../../src/manager/facts/service-state.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { listQuestions, toApply, toDeployment } from './projects.ts'
import { grant, Team } from './team.ts'

const SOCKET = '/var/run/docker.sock'

const toRequest = (team: Team, web: object = {}) =>
  toDeployment(team, {
    services: { proxy: { volumes: [`${SOCKET}:${SOCKET}:ro`], scale: 1 }, web: { scale: 4, ...web } },
  })

const deploy = async (team: Team, ids: readonly string[], web: object = {}) =>
  team.scene.deploy(await team.scene.accept(toRequest(team, web), ...ids))

const sourceOf = ({ scene }: Team) => containerOf(scene.service('shop_proxy')?.spec)?.mounts[0]?.source
const listNodes = ({ scene }: Team): readonly string[] => [
  ...new Set(scene.running().map(({ worker }) => worker.nodeId)),
]

test("a service gets Essaim's socket after one question, and its stack stays on one node", async () => {
  const team = await Team.start()
  await assert.rejects(team.scene.begin(toRequest(team)), /root on the cluster, also with :ro/)
  const { State, Notes } = await deploy(team, ['socket:shop_proxy'])
  assert.deepEqual([State, sourceOf(team), listNodes(team).length], ['complete', '/run/essaim.sock', 1])
  assert.match(Notes.join(), /shop stays on the node/)
  const { Changes, Questions, Warnings } = await team.scene.plan(toRequest(team))
  assert.deepEqual([Changes, Questions, Warnings], [[], [], []])
})

test('the next deployment moves the whole stack away from a drained node', async () => {
  const team = await Team.start()
  await deploy(team, ['socket:shop_proxy'])
  const [first = ''] = listNodes(team)
  await team.scene.write((view) => {
    const node = view.get('node', first)!
    view.update('node', { ...node, spec: { ...node.spec!, availability: NodeAvailability.DRAIN } })
  })
  await team.scene.run(10_000)
  assert.equal((await deploy(team, [])).State, 'complete')
  assert.deepEqual(
    [listNodes(team).length, listNodes(team).includes(first), team.scene.running().length],
    [1, false, 5],
  )
})

for (const [what, deployKeys] of [
  ['a constraint', { placement: { constraints: ['node.role==worker'] } }],
  ['a global service', { mode: 'global' }],
] as const)
  test(`a file with ${what} keeps its own placement, with a warning`, async () => {
    const team = await Team.start()
    const web = { scale: undefined, deploy: deployKeys }
    assert.match((await team.scene.plan(toRequest(team, web))).Warnings.join(), /only the containers of its own node/)
    await deploy(team, ['socket:shop_proxy'], web)
    assert.deepEqual(team.scene.service('shop_proxy')?.spec?.task?.placement?.constraints ?? [], [])
  })

test("a running mount of dockerd's socket is not redirected", async () => {
  const team = await Team.start()
  await deploy(team, ['socket:shop_proxy'])
  await team.scene.update('shop_proxy', (spec) =>
    withContainer(spec, { mounts: containerOf(spec)!.mounts.map((mount) => ({ ...mount, source: SOCKET })) }),
  )
  await deploy(team, [])
  assert.equal(sourceOf(team), SOCKET)
})

test("a stack has either deployers or Docker's socket", async () => {
  const team = await Team.start()
  await deploy(team, ['socket:shop_proxy'])
  await assert.rejects(
    team.add('mallory'),
    /cannot delegate shop.*may not mount the host directory \/run\/essaim\.sock/,
  )
  await team.scene.remove('shop_proxy')
  await team.scene.run(10_000)
  await team.add('mallory')
  for (const member of ['mallory', 'admin'] as const)
    await assert.rejects(
      team.as(member, (scene) => scene.plan(toRequest(team))),
      /may not mount the host directory .*\.sock .*only an admin-only stack may/,
    )
  for (const path of [SOCKET, '/run/essaim.sock', '/var/run:ro'])
    await assert.rejects(grant(team.scene, { HostFolders: [path] }), { code: 'bad-user' })
})

test('the question covers every path that contains the socket, and comes only once', async () => {
  const team = await Team.start()
  const mounting = (path: string) => toDeployment(team, { services: { agent: { volumes: [`${path}:/host:ro`] } } })
  const asks = async (path: string) => (await listQuestions(team, mounting(path))).includes('socket:shop_agent')
  for (const path of ['/', '/run', '/var/run/', '/srv/../run', '/var/run/essaim.sock', '/run/essaim'])
    assert.equal(await asks(path), true, path)
  for (const path of ['/run/udev', '/var/log', '/var/runner']) assert.equal(await asks(path), false, path)
  await team.scene.deploy(await team.scene.accept(mounting('/run'), 'socket:shop_agent'))
  assert.equal(await asks('/'), false)
})

test('a variable that gives a service the socket causes the same question', async () => {
  const team = await Team.start()
  await team.scene.deploy(toDeployment(team, { services: { agent: { volumes: ['${DIR:-/srv}:/host:ro'] } } }))
  await team.setVariables('admin', { DIR: '/run' })
  assert.deepEqual(await listQuestions(team, await toApply(team)), ['socket:shop_agent'])
})

const VOLUMES = '/var/lib/docker/volumes'

const toAgent = (team: Team, ...paths: readonly string[]) =>
  toDeployment(team, { services: { agent: { volumes: paths.map((path) => `${path}:${path}`) } } })

test("a mount of Docker's volumes causes one question, with or without the socket", async () => {
  const team = await Team.start()
  assert.deepEqual(await listQuestions(team, toAgent(team, VOLUMES, SOCKET)), ['socket:shop_agent'])
  await team.scene.deploy(await team.scene.accept(toAgent(team, VOLUMES), 'all-volumes:shop_agent'))
  assert.deepEqual(await listQuestions(team, toAgent(team, VOLUMES)), [])
})

test("a deployer can neither mount Docker's data root nor get a grant for it", async () => {
  const team = await Team.start()
  await team.add('mallory')
  for (const path of [VOLUMES, '/var/lib/docker', '/var/lib/docker/containers']) {
    const planned = team.as('mallory', (scene) => scene.plan(toAgent(team, path)))
    await assert.rejects(planned, /may not mount the host directory/)
    await assert.rejects(grant(team.scene, { HostFolders: [`${path}:ro`] }), { code: 'bad-user' })
  }
})

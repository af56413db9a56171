/**
 * Runs the `essaim` command through a proxy, which compares its requests and the real replies with the declarations of
 * the routes.
 */
// Needs: restic
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { createEngineClient, type EngineClient } from '../../src/cli/client.ts'
import { OWN_ROUTES, type OwnRoute } from '../../src/shared/api-types/routes/index.ts'
import { backupsOf } from '../kit/backup-cluster.ts'
import { eventually, PRODUCT, type TestHost } from '../kit/cluster.ts'
import { GitScene } from '../kit/git.ts'
import { RouteChecker } from '../kit/route-checker.ts'

/** The routes that cannot succeed here, by what they need. */
const LEFT_OUT: Readonly<Record<string, readonly OwnRoute[]>> = {
  'several nodes': [
    'POST /swarm/volumes/{id}/move',
    'DELETE /swarm/volumes/{id}/move',
    'POST /swarm/volumes/{id}/update',
    'POST /swarm/volumes/{id}/failover',
  ],
  "a user's own connection": [
    'POST /keys/create',
    'POST /keys/renew',
    'POST /keys/passkeys/options',
    'POST /keys/passkeys/create',
  ],
  'systemd and the Debian package': [
    'GET /swarm/maintenance',
    'POST /swarm/maintenance/finish',
    'POST /swarm/maintenance/undo',
    'POST /swarm/maintenance/cancel',
    'POST /swarm/upgrade',
    'POST /swarm/reboot',
    'POST /swarm/packages',
    'GET /swarm/packages/{architecture}',
  ],
  'a connection that stays open': ['POST /runs/{id}/wait', 'POST /containers/{id}/forward'],
  'an empty machine': ['POST /backups/restore-cluster', 'POST /swarm/restore'],
}

const COMPOSE = `services:
  web:
    build: { context: site, dockerfile_inline: "FROM base:1" }
    command: [sh, -c, "echo started | tee /data/file; exec httpd -f -h /www"]
    environment: [WORD]
    volumes: ["data:/data", "./dynamic.yml:/file:ro"]
    secrets: [token]
    stop_grace_period: 100ms
    deploy:
      update_config: { monitor: 1ms }
      labels:
        essaim.http.access-log: "true"
        traefik.http.routers.web.rule: Host(\`shop.test\`)
        traefik.http.services.web.loadbalancer.server.port: "80"
volumes: { data: {} }
secrets: { token: { file: token } }`

const checker = new RouteChecker()
let scene: GitScene
let manager: TestHost
/** For the routes that no command calls in this setting. */
let client: EngineClient

before(async () => {
  scene = await GitScene.start('e2routes')
  manager = scene.host
  const path = join(scene.users.directory, 'checked.sock')
  await checker.listen(path, manager.socket)
  client = createEngineClient({ kind: 'unix', path, url: `unix://${path}` })
  scene.users.write('compose.yaml', COMPOSE)
  scene.users.write('dynamic.yml', 'http: { middlewares: { small: { compress: {} } } }')
})
after(async () => {
  checker[Symbol.dispose]()
  await scene[Symbol.asyncDispose]()
})

const run = (script: string): Promise<string> =>
  scene.run(`export DOCKER_HOST=${client.endpoint.url} PATH=${PRODUCT}/bin:$PATH\nset -x\n${script}`)

function testRoutes(subject: string, work: () => Promise<unknown>): void {
  test(`the routes of ${subject} are as declared`, async () => {
    await work()
    assert.deepEqual(checker.differences.splice(0), [])
  })
}

testRoutes('users and the dashboard', async () => {
  await run(`essaim api enable
    essaim user add ana --role deployer --stack other
    essaim user add ben --role viewer --link
    essaim user update ana --view-add shop --limit-images 1g
    essaim user ls
    essaim stack grant other --port 9000
    essaim stack revoke other --port 9000
    essaim dashboard enable --domain cluster.test
    essaim dashboard status
    essaim dashboard link ana`)
  await client.call('GET /whoami')
  await client.call('GET /api')
  const [session] = await client.call('GET /dashboard/sessions')
  const [key] = await client.call('GET /keys')
  await run(`essaim dashboard logout ${session!.ID}
    essaim dashboard disable
    essaim key rm ${key!.ID}
    essaim user rm ana
    essaim audit --since 1h --tail 50
    essaim api disable`)
})

testRoutes('releases', async () => {
  await run(`mkdir site
    essaim stack env set shop WORD=one
    essaim stack deploy --detach=false -c compose.yaml shop
    essaim stack env set shop WORD=two
    echo ' # A rollback keeps the variables, so it needs another change.' >>dynamic.yml
    essaim stack deploy --detach=false -c compose.yaml shop
    essaim stack rollback --dry-run shop
    essaim stack history shop
    essaim service history shop_web
    essaim stack ls`)
  await client.call('GET /stacks/{name}/releases/{number}/content', { params: { name: 'shop', number: 1 } })
  await run(
    `essaim stack env set shop WORD=three
    essaim stack deploy --detach=false -c compose.yaml shop
    essaim stack rollback --dry-run --old-variables shop
    essaim stack env apply --dry-run shop
    essaim stack contain shop
    essaim stack contain --show shop`,
  )
  await run('essaim stack export --output exported shop')
  const body = { Service: 'web', Cmd: ['true'] }
  const { ID } = await client.call('POST /stacks/{name}/runs', { params: { name: 'shop' }, body })
  await client.call('POST /runs/{id}/start', { params: { id: ID } })
  await client.call('POST /runs/{id}/stop', { params: { id: ID }, query: { t: 0 } })
  await client.call('DELETE /runs/{id}', { params: { id: ID } })
  const ContainerSpec = { Image: 'base:1', Command: ['sleep', '1000'], StopGracePeriod: 1 }
  const Labels = { 'com.docker.stack.namespace': 'slow' }
  const job = { Name: 'slow_job', Labels, TaskTemplate: { ContainerSpec }, Mode: { ReplicatedJob: {} } }
  await client.call('POST /stacks/{name}/releases', { params: { name: 'slow' }, body: { Services: [{ Spec: job }] } })
  await client.call('POST /stacks/{name}/releases/{number}/cancel', { params: { name: 'slow', number: 1 } })
  await client.call('POST /stacks/{name}/releases/{number}/replace', { params: { name: 'slow', number: 1 } })
  await client.call('POST /stacks/{name}/retain', { params: { name: 'slow' } })
})

testRoutes('git', async () => {
  scene.commit('blog', { 'compose.yaml': 'services: { web: { image: "base:1", deploy: { replicas: 0 } } }' })
  await run(`essaim stack deploy --detach=false --git-admin ${scene.flags('blog')} blog
    essaim stack git blog`)
  await client.call('DELETE /stacks/{name}/git', { params: { name: 'blog' } })
})

testRoutes('the HTTP ingress', async () => {
  await run(`essaim http enable --trusted-proxy 192.0.2.0/24
    essaim http import dynamic.yml
    essaim http imported ls
    essaim http imported rm middleware/small
    essaim service create --detach --name hooked --replicas 0 --label essaim.update=1h base:1
    essaim service history hooked
    essaim service webhook hooked`)
  await eventually('a request in the log', async () => {
    await scene.visit('shop.test')
    return (await run('essaim http logs --tail 5 shop_web')).includes('shop.test')
  })
  await client.call('GET /http/trace', { query: { url: 'http://shop.test/' } })
  await run('essaim http errors shop')
  await run('essaim http ls\nessaim http disable')
})

testRoutes('pulls', () => run('essaim compose -p shop pull'))

testRoutes('stops', () => run('essaim stack stop shop; essaim stack start shop; essaim stack restart --wait shop web'))

testRoutes('backups and volumes', async () => {
  await run('essaim backup enable --to "$PWD/backups" --tests off')
  await backupsOf(manager, 'shop_data')
  await run(`essaim backup key
    essaim backup now shop_data
    essaim backup verify shop_data
    essaim backup test shop_data
    essaim backup ls
    essaim backup restore --as copy shop_data
    essaim volume ls
    essaim volume inspect shop_data
    essaim swarm snapshot --output swarm.backup`)
  await eventually('the removal of the copy', () =>
    client.call('DELETE /swarm/volumes/{id}', { params: { id: 'copy' } }).then(() => true),
  )
  await run(`essaim volume history shop_data
    essaim volume restore --as copy2 shop_data
    essaim volume rm --purge copy2`)
  await run('essaim volume point rm $(essaim volume point create shop_data)')
  await run(
    'essaim volume rm --purge --force absent; essaim volume prune --purge --force; essaim node prune --force m1',
  )
  await client.call('DELETE /volume-history/{volume}', { params: { volume: 'removed-00000000' } })
  await client.call('GET /volume-history/losses')
  await client.call('POST /backups/cancel')
  await client.call('POST /backups/remove', { query: { volume: ['shop_data'] } })
  await client.call('POST /backups/resume')
  await run('essaim backup disable')
})

testRoutes('monitoring', async () => {
  await run(`essaim history --tail 100
    essaim stack logs --tail 10 shop
    essaim alert add --name hook http://127.0.0.1:1/
    essaim alert ls`)
  await client.call('POST /alerts/{name}/test', { params: { name: 'hook' } })
  await client.call('GET /status')
  await client.call('GET /logs/services')
  await client.call('GET /metrics/current', { query: { tasks: true } })
  await client.call('GET /metrics/series', { query: { by: 'node' } })
  await (await client.download('GET /metrics')).toArray()
  await client.call('POST /alerts/{name}/plan', { params: { name: 'hook' }, body: {} })
  await client.call('POST /alerts/{name}/update', { params: { name: 'hook' }, body: { Format: 'slack' } })
  await client.call('POST /backups/plan', { body: {} })
  await client.call('POST /http/plan', { body: {} })
  await client.call('POST /stacks/{name}/git/plan', { params: { name: 'new' }, body: { URL: 'https://git.test/a' } })
  await client.call('GET /stack-settings')
  await run('essaim alert rm hook')
})

testRoutes('machines', async () => {
  const dependents = await client.call('GET /nodes/{id}/dependents', { params: { id: 'm1' } })
  assert.doesNotMatch(JSON.stringify(dependents), /could not be checked/)
  await client.call('GET /nodes/{id}/forecast', { params: { id: 'm1' }, query: { event: 'drain' } })
  await client.call('POST /swarm/probe', { body: { Address: manager.address, Ports: ['2377/tcp', '1/tcp'] } })
  await client.call('POST /system/probe')
  await client.call('POST /system/probe/programs')
  await client.call('POST /images/check')
  await (await client.download('POST /system/support-bundle')).toArray()
  await (await client.download('GET /migration/programs')).toArray()
})

test('every declared route was called with success, or is listed as left out', () => {
  const unseen = Object.keys(OWN_ROUTES).filter((name) => !checker.seen.has(name))
  assert.deepEqual(unseen.sort(), Object.values(LEFT_OUT).flat().sort())
})

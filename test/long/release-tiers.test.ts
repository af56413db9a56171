/**
 * Generated stacks of one to three tiers, with and without volumes, health checks and `depends_on`, are changed under
 * load. `ESSAIM_TEST_SEED` and `ESSAIM_TEST_RUNS` choose them.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import * as fc from 'fast-check'
import { loadImages } from '../apps/images.ts'
import { TestCluster } from '../kit/cluster.ts'
import { withConsent } from '../kit/consent.ts'
import { Project } from '../kit/project.ts'
import { TestUsers } from '../kit/users.ts'
import { withVisitors } from '../kit/visitors.ts'

const SAMPLES = {
  seed: Number(process.env['ESSAIM_TEST_SEED'] ?? 1),
  numRuns: Number(process.env['ESSAIM_TEST_RUNS'] ?? 6),
}

const tiers = fc.record({
  hasVolume: fc.boolean(),
  hasHealthCheck: fc.boolean(),
  declaresNext: fc.boolean(),
  replicas: fc.constantFrom(1, 1, 2),
  change: fc.constantFrom('release', 'restart', 'docker restart'),
})
type Tier = typeof tiers extends fc.Arbitrary<infer Value> ? Value : never
const stacks = fc.record({ all: fc.tuple(tiers, tiers, tiers), broken: fc.nat() })

let cluster: TestCluster
let users: TestUsers

before(async () => {
  cluster = await TestCluster.start({ name: 'tiers', hosts: ['m1', 'w1'] })
  users = new TestUsers(cluster, cluster.host('m1'))
  users.timeoutMs = 300_000
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'php')])
  await users.run('local', 'essaim http enable')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

function toComposeFile(stack: string, all: readonly Tier[], versions: readonly string[]): string {
  const route = {
    [`traefik.http.routers.${stack}.rule`]: `PathPrefix(\`/${stack}/\`)`,
    [`traefik.http.services.${stack}.loadbalancer.server.port`]: '8000',
  }
  const services = all.map((tier, at) => {
    const next = at + 1 < all.length ? `tier${at + 1}` : ''
    const service = {
      image: 'php:8-fpm',
      command: 'php /server.php',
      environment: { NEXT: next, VERSION: versions[at], GRACEFUL: at === 0 ? '1' : '' },
      volumes: ['./server.php:/server.php:ro', ...(tier.hasVolume ? [`data${at}:/data`] : [])],
      deploy: { replicas: tier.replicas, labels: at === 0 ? route : {} },
      ...(tier.declaresNext && next !== '' && { depends_on: [next] }),
      ...(tier.hasHealthCheck && {
        healthcheck: { test: 'grep -q :1F40 /proc/net/tcp', interval: '2s', start_period: '1m' },
      }),
    }
    return [`tier${at}`, service] as const
  })
  return JSON.stringify({ services: Object.fromEntries(services), volumes: { data0: {}, data1: {}, data2: {} } })
}

for (const [number, sample] of (await fc.sample(stacks, SAMPLES)).entries()) {
  const all = sample.all.slice(number % 3)
  test(`good changes lose no request, and a broken one fails: ${JSON.stringify(all)}`, async (t) => {
    const stack = `site${number}`
    const site = `http://${cluster.host('w1').address}/${stack}/`
    const project = new Project(users, 'tiers', stack)
    const versions = all.map(() => 'first')
    const deploy = (): Promise<string> => {
      project.edit('compose.yaml', () => toComposeFile(stack, all, versions))
      return project.run('local', `essaim stack deploy ${stack}`)
    }
    const assertNoLoss = async (what: string, action: () => Promise<unknown>): Promise<void> => {
      const { failures, longestMs } = await withVisitors(cluster, site, action)
      t.diagnostic(`${what}: the longest request took ${longestMs} ms`)
      assert.deepEqual(failures, [], `${what}: ${failures.join('\n')}`)
    }
    t.after(() => users.run('local', `essaim stack rm ${stack}`))
    await deploy()

    for (const [at, { change }] of all.entries()) {
      const client = change === 'restart' ? 'essaim' : 'docker'
      const restart = () => users.run('local', `${client} service update -q --force ${stack}_tier${at}`)
      if (change === 'release') versions[at] = 'second'
      await assertNoLoss(`${change} of tier${at}`, change === 'release' ? deploy : restart)
    }
    versions.fill('third')
    await assertNoLoss('release of all tiers', deploy)

    versions[sample.broken % all.length] = 'broken'
    await withVisitors(cluster, site, () => assert.rejects(deploy(), /requests with a server error/))
    assert.equal(await cluster.curl(site), 'ok')
  })
}

test('a release that prunes a tier that is still in use asks, fails, and says how to recover', async () => {
  const tier: Tier = { hasVolume: false, hasHealthCheck: false, declaresNext: false, replicas: 1, change: 'release' }
  const site = `http://${cluster.host('w1').address}/pruned/`
  const project = new Project(users, 'tiers', 'pruned')
  const deploy = 'essaim stack deploy --prune pruned'
  project.edit('compose.yaml', () => toComposeFile('pruned', [tier, tier], ['first', 'first']))
  await project.run('local', deploy)
  project.edit('compose.yaml', (text) => text.replace('"tier1":{', '$&"profiles":["off"],'))
  const failure = /after the change of pruned_tier1, pruned_tier0.*restart its clients/s
  await withVisitors(cluster, site, () =>
    assert.rejects(project.run('local', `sleep 2; ${withConsent(deploy)} >&2`), failure),
  )
  await project.run('local', 'essaim service update --force pruned_tier0')
  assert.equal(await cluster.curl(site), 'ok')
})

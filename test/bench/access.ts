/**
 * What it costs to check a user's request.
 *
 * One manager has 100 services of other stacks. A deployer and an admin make the same requests in turn, each on one
 * open TLS connection. The admin is the peer: its requests skip the rules. Its ping is an upper bound for identifying a
 * user.
 *
 *     npm run bench -- access [--json]
 */
import { TestCluster } from '../kit/cluster.ts'
import { TestUsers, type UserClient } from '../kit/users.ts'
import { median, print, row } from './kit/rows.ts'

const ROUNDS = 300
const OTHER_SERVICES = 100

await using cluster = await TestCluster.start({ name: 'bacc', prefix: '198.18.149', hosts: ['m1'] })
using users = new TestUsers(cluster, cluster.host('m1'))
await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
await users.run('local', 'essaim api enable')
await Promise.all([users.add('boss', '--role admin'), users.add('ci', '--role deployer --stack shop', '--image demo')])
const admin = users.client('boss')
const deployer = users.client('ci')
await deployer.ok('POST /networks/create', { Name: 'shop_default', Driver: 'overlay' })

const { Descriptor } = (await admin.ok('GET /distribution/demo:1/json')).json as { Descriptor: { digest: string } }
const service = (Name: string, stack: string): object => ({
  Name,
  Labels: { 'com.docker.stack.namespace': stack },
  Mode: { Replicated: { Replicas: 0 } },
  TaskTemplate: { ContainerSpec: { Image: `demo:1@${Descriptor.digest}` }, Networks: [{ Target: 'shop_default' }] },
})
for (let index = 0; index < OTHER_SERVICES; index += 1)
  await admin.ok('POST /services/create', service(`other${index}_web`, `other${index}`))
await admin.ok('POST /services/create', service('shop_web', 'shop'))

type Call = (client: UserClient, round: number) => Promise<() => Promise<unknown>>

const CALLS: Readonly<Record<string, Call>> = {
  ping: async (client) => () => client.ok('GET /_ping'),
  'inspect a service': async (client) => () => client.ok('GET /services/shop_web'),
  async 'update a service'(client, round) {
    const { Version, Spec } = (await client.ok('GET /services/shop_web')).json as {
      Version: { Index: number }
      Spec: { Labels: object }
    }
    const spec = { ...Spec, Labels: { ...Spec.Labels, round: `${round} ${String(client === admin)}` } }
    return () => client.ok(`POST /services/shop_web/update?version=${Version.Index}`, spec)
  },
}

const rows = []
for (const [name, prepare] of Object.entries(CALLS)) {
  const times = new Map<UserClient, number[]>([deployer, admin].map((client) => [client, []]))
  for (let round = 0; round < ROUNDS; round += 1) {
    for (const [client, list] of times) {
      const call = await prepare(client, round)
      const startedMs = performance.now()
      await call()
      list.push(performance.now() - startedMs)
    }
  }
  rows.push(row(`${name}, median`, median(times.get(deployer) ?? []), 'ms', median(times.get(admin) ?? [])))
}
print(rows)

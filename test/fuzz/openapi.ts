/**
 * Lets Schemathesis generate requests from docs/reference/openapi.yaml, and send them to a manager with a stack, first
 * as a deployer and then as an admin. scripts/fuzz-openapi.sh starts it.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { ROOT, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const [schemathesis = '', ...flags] = process.argv.slice(2)

await using cluster = await TestCluster.start({ name: 'openapi', hosts: ['m1'] })
const manager = cluster.host('m1')
using users = new TestUsers(cluster, manager)

/** Returns whether all checks have passed. */
async function fuzzAs(user: string): Promise<boolean> {
  const { ca, cert, key } = users.tls(user)
  users.write('ca.pem', ca)
  users.write('user.pem', [cert, key].join('\n'))
  const args = [
    ['--config-file', join(import.meta.dirname, 'schemathesis.toml')],
    ['run', join(ROOT, 'docs/reference/openapi.yaml')],
    ['--url', `https://127.0.0.1:${await users.port()}`],
    ['--tls-verify', 'ca.pem', '--request-cert', 'user.pem'],
    flags,
  ]
  const child = spawn(schemathesis, args.flat(), { cwd: users.directory, stdio: 'inherit' })
  const [status] = (await once(child, 'exit')) as [number | null]
  // A user who was locked out on the way has tested nothing since.
  await users.client(user).ok('GET /stacks')
  return status === 0
}

await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('app:1')])
users.write('compose.yaml', 'services: { web: { image: "app:1", volumes: ["data:/data"] } }\nvolumes: { data: {} }')
await users.run(
  'local',
  `essaim api enable
  essaim http enable
  essaim stack deploy -c compose.yaml shop
  essaim backup enable --to "$PWD/backups"
  essaim user add guest --role viewer`,
)
await users.add('deployer', '--role deployer --stack shop')
await users.add('admin', '--role admin')

const results = { deployer: await fuzzAs('deployer'), admin: await fuzzAs('admin') }
assert.deepEqual(results, { deployer: true, admin: true })

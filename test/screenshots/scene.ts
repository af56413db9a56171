/** The cluster in the pictures: a shop, a blog and some tools on four machines. */
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import type { ClusterStatus } from '../../src/shared/api-types/status.ts'
import type { Service } from '../../src/shared/api-types/swarm.ts'
import { loadImages } from '../apps/images.ts'
import { shell } from '../kit/backup-cluster.ts'
import { eventually, type TestCluster } from '../kit/cluster.ts'
import { protectedVolume } from '../kit/replicated.ts'

export const HOSTS = ['paris-1', 'paris-2', 'paris-3', 'lyon-1']
const IMAGES = ['shop/web:1.8.2', 'shop/web:1.9.0', 'shop/app:2.4.0', 'blog/site:5.2', 'ops/agent:0.9']
const BACKUP_PORT = 8_000
const TIMEOUT_MS = 240_000

/** Serves a backup target outside the cluster, until the result is disposed. */
export function serveBackups({ network }: TestCluster): Disposable {
  const directory = join(network.options.stateDir, 'backups')
  const [program, ...args] = network.enterOutside(['rclone', 'serve', 'restic', '--addr', `:${BACKUP_PORT}`, directory])
  const server = spawn(program, args, { stdio: 'ignore' })
  return { [Symbol.dispose]: () => void server.kill() }
}

/** Forms the swarm, deploys the stacks, and waits until their tasks run. */
export async function deployStacks(cluster: TestCluster): Promise<void> {
  const manager = cluster.host('paris-1')
  await cluster.formSwarm(HOSTS.slice(0, 3))
  await Promise.all([cluster.importDemoImage('essaim/demo:1', [manager]), loadImages([manager], 'postgres', 'redis')])
  const commands = [
    ...IMAGES.map((image) => `docker tag essaim/demo:1 ${image}`),
    'docker node update --label-add disk=ssd paris-1',
    'echo sesame | docker secret create db-password -',
    // Four nodes on one machine may be slow, and only the one that is switched off shall count as down.
    'docker swarm update --dispatcher-heartbeat 5s',
    'essaim http enable',
    'echo "worker_processes 2;" | docker config create web.conf -',
    'essaim api enable',
    `essaim user add support --role viewer --output ${manager.host.stateDir}/support`,
    'essaim alert add https://hooks.slack.com/services/T0/B0/KEY',
    `essaim backup enable --to rest:http://${cluster.network.gateway}:${BACKUP_PORT}/shop`,
    `essaim stack deploy -c ${import.meta.dirname}/stacks/shop.yml shop`,
    `essaim user add ana --role deployer --stack shop --output ${manager.host.stateDir}/ana`,
    ...['blog', 'ops'].map((name) => `docker stack deploy -d -c ${import.meta.dirname}/stacks/${name}.yml ${name}`),
  ]
  // On a busy machine, all of them together would exceed the timeout of one command.
  for (const command of commands) await shell(manager, command)
  const isRunning = ({ ServiceStatus: tasks }: Service): boolean => tasks?.RunningTasks === tasks?.DesiredTasks
  const areRunning = async () =>
    ((await manager.api('GET', '/services?status=true')).body as Service[]).every(isRunning)
  await eventually('all tasks to run', areRunning, TIMEOUT_MS)
}

/** Releases a new version of one service, and makes backups. */
export async function work(cluster: TestCluster): Promise<void> {
  const manager = cluster.host('paris-1')
  await Promise.all([
    manager.docker('service', 'update', '--image', 'shop/web:1.9.0', 'shop_web'),
    protectedVolume(manager, 'blog_uploads', TIMEOUT_MS).then(() =>
      shell(manager, 'essaim backup now shop_db shop_cache blog_uploads ops_spool'),
    ),
  ])
}

/** Sends a few requests per second to the routes, until the result is disposed. */
export function sendTraffic(cluster: TestCluster): Disposable {
  const loop = `while sleep 1; do for name in shop api blog; do
    curl -s -o /dev/null -m 2 -H "Host: $name.example.org" "http://127.0.0.1/?[1-$((RANDOM % 6 + 2))]"; done; done`
  const child = cluster.host('paris-2').host.spawn(['bash', '-c', loop], { logFile: '/dev/null' })
  return { [Symbol.dispose]: () => void child.kill() }
}

/** Releases a version that crashes and one that needs too much memory, and switches a machine off. */
export async function causeTrouble(cluster: TestCluster): Promise<void> {
  const manager = cluster.host('paris-1')
  const crash = `echo '{"level":"error","msg":"cannot connect to payments.example.org: connection refused"}' >&2; exit 1`
  const flags = '--detach --update-parallelism 0 --update-failure-action continue --restart-delay 2s'.split(' ')
  await manager.docker('service', 'update', ...flags, '--args', `sh -c ${JSON.stringify(crash)}`, 'shop_orders')
  await manager.docker(
    'service',
    'update',
    ...flags,
    '--limit-memory=32M',
    '--args=busybox tail /dev/zero',
    'blog_search',
  )
  await cluster.host('lyon-1').host.kill()
  await eventually('the problems to be reported', async () => {
    const kinds = ((await manager.api('GET', '/status')).body as ClusterStatus).Problems.map(({ Kind }) => Kind)
    return kinds.includes('crash-loop') && kinds.includes('node-down')
  })
}

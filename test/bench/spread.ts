/**
 * Measures how an image that only the manager has reaches one worker, and all of them, over links of equal speed.
 *
 *     npm run bench -- spread [--json] [--workers 20] [--megabytes 32] [--megabits 8]
 *
 * Each time runs from `service create` until all tasks run. The links are slow, so that they set the pace, and not the
 * CPU that all nodes share. The image has three layers that cannot be compressed.
 */
import { parseArgs } from 'node:util'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { countCopies, RandomProject } from '../kit/image-spread.ts'
import { print, row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    workers: { type: 'string', default: '20' },
    megabytes: { type: 'string', default: '32' },
    megabits: { type: 'string', default: '8' },
  },
})
const TIMEOUT_MS = 600_000
const workers = Array.from({ length: Number(options.workers) }, (_, index) => `w${index + 1}`)

using project = new RandomProject(Number(options.megabytes) * 1e6)
await using cluster = await TestCluster.start({ name: 'bspread', hosts: ['m1', ...workers] })
const manager = cluster.host('m1')
await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
for (const { host } of cluster.hosts)
  await host.run(`tc qdisc replace dev eth0 root tbf rate ${options.megabits}mbit burst 32kb latency 100ms`.split(' '))

async function spread(name: string, constraint: string, tasks: number): Promise<{ seconds: number; copies: number }> {
  project.write()
  await manager.docker('build', '--quiet', '--tag', `${name}:1`, project.directory)
  const flags = ['--detach', '--no-healthcheck', '--mode=global', `--name=${name}`, `--constraint=${constraint}`]
  const replicas = () => manager.docker('service', 'ls', `--filter=name=${name}`, '--format={{.Replicas}}')
  let seconds = 0
  const copies = await countCopies(cluster, project.bytes, async () => {
    const startMs = performance.now()
    await manager.docker('service', 'create', ...flags, `${name}:1`)
    await eventually(`${name} to run`, async () => (await replicas()) === `${tasks}/${tasks}`, TIMEOUT_MS)
    seconds = (performance.now() - startMs) / 1_000
  })
  return { seconds, copies: Math.max(...copies) }
}

const one = await spread('one', 'node.hostname==w1', 1)
const all = await spread('all', 'node.role==worker', workers.length)
print([
  row('to one worker', one.seconds, 's'),
  row(`to ${workers.length} workers`, all.seconds, 's'),
  row('compared with one', all.seconds / one.seconds, 'times'),
  row('most copies that a node has sent', all.copies, 'times'),
])

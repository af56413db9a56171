/**
 * Measures the time from a fault of the leader's host until another manager acknowledges a write. The three managers
 * run on one machine, and their hosts pull images all the time (kit/pull-load.ts).
 *
 *     npm run bench -- failover [--json] [--rounds 50] [--faults kill,freeze,cut,power-off,restart] [--without-pulls]
 *     npm run bench -- failover --quiet-minutes 60
 *
 * The clock starts just before the fault. A client then tries to write through each of the two other managers. The next
 * round starts when all managers have caught up and all nodes are ready. Each round prints a line on stderr.
 *
 * With `--quiet-minutes` there are no faults. The benchmark counts elections, nodes declared down and broken sessions.
 * All three should be 0.
 */
import { loadavg } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { LocalManagerService, type ManagerMetrics } from '../../proto/gen/local.ts'
import { callUnary, openLocalChannel } from '../../src/manager/rpc/index.ts'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { leaderAmong, logLines, managerLogFile, managerState } from '../kit/manager-state.ts'
import { FAULTS } from './kit/faults.ts'
import { PullLoad, registryFlags } from './kit/pull-load.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    rounds: { type: 'string', default: '50' },
    faults: { type: 'string', default: Object.keys(FAULTS).join(',') },
    'without-pulls': { type: 'boolean' },
    'quiet-minutes': { type: 'string' },
  },
})
const PREFIX = '198.18.66'
/** A host needs many seconds to restart while the others pull images. */
const RECOVERY_TIMEOUT_MS = 120_000
let writes = 0

await using cluster = await TestCluster.start({
  name: 'bfail',
  prefix: PREFIX,
  hosts: ['m1', 'm2', 'm3'],
  flags: registryFlags(PREFIX),
})
const { hosts } = cluster
await cluster.formSwarm(hosts.map(({ name }) => name))
await using pulls = options['without-pulls'] === true ? undefined : await PullLoad.start(cluster)
print(options['quiet-minutes'] === undefined ? await allFaults() : await quiet(Number(options['quiet-minutes'])))

async function allFaults(): Promise<readonly Row[]> {
  const rows: Row[] = []
  for (const name of options.faults.split(',')) {
    const times: number[] = []
    for (let round = 1; round <= Number(options.rounds); round += 1) {
      times.push(await failoverMs(name))
      process.stderr.write(
        `${name} ${round}: ${Math.round(times.at(-1) ?? 0)} ms, load ${loadavg()[0]?.toFixed(1) ?? ''}, ${pulls?.count ?? 0} pulls\n`,
      )
    }
    rows.push(
      row(`${name}: to a write, median`, median(times), 'ms'),
      row(`${name}: to a write, slowest`, Math.max(...times), 'ms'),
    )
  }
  return rows
}

/** Causes a fault. Returns the milliseconds until a write is acknowledged. */
async function failoverMs(name: string): Promise<number> {
  const fault = FAULTS[name]
  if (fault === undefined) throw new Error(`no fault ${name}: ${Object.keys(FAULTS).join(', ')}`)
  const leader = await leaderAmong(hosts)
  const startMs = performance.now()
  const recover = await fault(cluster, leader)
  const writers = hosts.filter((host) => host !== leader).map((host) => written(host))
  await Promise.any(writers)
  const tookMs = performance.now() - startMs
  await Promise.all(writers)
  await recover()
  await eventually('every manager to catch up', isHealthy, RECOVERY_TIMEOUT_MS)
  return tookMs
}

function written(host: TestHost): Promise<unknown> {
  return eventually(`a write through ${host.name}`, async () => {
    writes += 1
    return (await host.api('POST', '/configs/create', { Name: `c${writes}`, Labels: {}, Data: 'YQ==' })).status === 201
  })
}

/** Returns true when every manager has applied all committed entries and every node is ready. Throws otherwise. */
async function isHealthy(): Promise<boolean> {
  const commits = (await Promise.all(hosts.map(metricsOf))).map(({ raftCommitIndex }) => raftCommitIndex)
  const applied = (await Promise.all(hosts.map(metricsOf))).map(({ raftAppliedIndex }) => raftAppliedIndex)
  if (Math.min(...applied) < Math.max(...commits))
    throw new Error(`committed ${commits.join(' ')}, applied ${applied.join(' ')}`)
  const nodes = await hosts[0]?.docker('node', 'ls', '--format', '{{.Status}} {{.ManagerStatus}}')
  if (nodes?.split('\n').every((node) => /^Ready (Leader|Reachable)$/.test(node)) !== true) throw new Error(nodes)
  return true
}

async function metricsOf({ host }: TestHost): Promise<ManagerMetrics> {
  const channel = openLocalChannel(`/proc/${host.pid}/root/run/essaimd/manager.sock`)
  try {
    return await callUnary(channel, LocalManagerService.getMetrics, {}, { timeoutMs: 2_000 })
  } finally {
    channel.close()
  }
}

async function quiet(minutes: number): Promise<readonly Row[]> {
  const before = await countIncidents()
  for (let minute = 1; minute <= minutes; minute += 1) {
    await delay(60_000)
    process.stderr.write(
      `${minute} min: ${JSON.stringify(await countIncidents())}, load ${loadavg()[0]?.toFixed(1) ?? ''}, ${pulls?.count ?? 0} pulls\n`,
    )
  }
  const after = await countIncidents()
  return [
    row('elections', after.term - before.term, ''),
    row('nodes declared down', after.down - before.down, ''),
    row('sessions of agents that broke', after.sessions - before.sessions, ''),
    row('images pulled', pulls?.count ?? 0, ''),
  ]
}

async function countIncidents(): Promise<{ readonly term: number; readonly down: number; readonly sessions: number }> {
  const states = await Promise.all(hosts.map(managerState))
  const said = (words: string, file: (host: TestHost) => string): number =>
    hosts.flatMap((host) => logLines(host, file(host))).filter(({ msg }) => msg === words).length
  return {
    term: Math.max(...states.map(({ raftTerm }) => raftTerm)),
    down: said('node is down', managerLogFile),
    sessions: said('session with a manager opened', ({ logFile }) => logFile),
  }
}

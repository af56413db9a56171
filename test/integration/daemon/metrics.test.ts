import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('m')
const daemon = machine.daemon(['--metrics-addr', '127.0.0.1:9323'])
before(() => daemon.start())
after(() => machine.remove())

/** Returns the values of the metrics, by name with labels. */
function scrape(): ReadonlyMap<string, number> {
  const text = machine.run('curl', '--silent', '--fail', 'http://127.0.0.1:9323/metrics')
  return new Map(
    text.split('\n').flatMap((line) => {
      const found = /^([a-z_]+(?:\{.*\})?) (\S+)$/i.exec(line)
      return found?.[1] === undefined ? [] : [[found[1], Number(found[2])] as const]
    }),
  )
}

test('the engine is described under the names that dockerd uses', () => {
  const samples = scrape()
  const names = new Set([...samples.keys()].map((key) => key.replace(/\{.*/, '')))
  for (const name of [
    'engine_daemon_engine_info',
    'engine_daemon_engine_cpus_cpus',
    'engine_daemon_engine_memory_bytes',
    'engine_daemon_container_states_containers',
    'engine_daemon_container_actions_seconds_count',
    'engine_daemon_health_checks_total',
    'engine_daemon_health_checks_failed_total',
    'engine_daemon_events_total',
    'engine_daemon_events_subscribers_total',
    'swarm_node_manager',
    'process_cpu_seconds_total',
    'process_resident_memory_bytes',
  ]) {
    assert.ok(names.has(name), name)
  }
  assert.deepEqual(
    ['running', 'paused', 'stopped'].map((state) =>
      samples.get(`engine_daemon_container_states_containers{state="${state}"}`),
    ),
    [0, 0, 0],
  )
  assert.equal(samples.get('swarm_node_manager'), 0)
  assert.equal(samples.has('swarm_manager_leader'), false)
})

test('events and successful actions are counted', async () => {
  const events = scrape().get('engine_daemon_events_total') ?? 0
  assert.equal((await daemon.call('POST', '/networks/create', { Name: 'counted' })).status, 201)
  assert.equal((await daemon.call('POST', '/containers/create', { Image: 'nothing' })).status, 404)
  const samples = scrape()
  assert.ok((samples.get('engine_daemon_events_total') ?? 0) > events)
  assert.equal(samples.get('engine_daemon_container_actions_seconds_count{action="create"}'), 0)
})

test('starts by a restart policy and removals by --rm are counted', async () => {
  await daemon.importBox(['sh'])
  const count = (action: string): number =>
    scrape().get(`engine_daemon_container_actions_seconds_count{action="${action}"}`) ?? 0
  const [created, started, deleted] = ['create', 'start', 'delete'].map(count)
  const run = async (hostConfig: object, condition: string): Promise<string> => {
    const { Id } = (
      await daemon.call('POST', '/containers/create', {
        Image: 'box:1',
        Cmd: ['sh', '-c', 'exit 1'],
        HostConfig: { NetworkMode: 'none', ...hostConfig },
      })
    ).json<{ Id: string }>()
    const gone = daemon.call('POST', `/containers/${Id}/wait?condition=${condition}`)
    await daemon.call('POST', `/containers/${Id}/start`)
    await gone
    return Id
  }
  await run({ AutoRemove: true }, 'removed')
  const id = await run({ RestartPolicy: { Name: 'on-failure', MaximumRetryCount: 1 } }, 'next-exit')
  await eventually(
    'the last restart',
    async () =>
      (await daemon.call('GET', `/containers/${id}/json`)).json<{ State: { Status: string } }>().State.Status ===
      'exited',
  )
  assert.deepEqual(['create', 'start', 'delete'].map(count), [
    (created ?? 0) + 2,
    (started ?? 0) + 3,
    (deleted ?? 0) + 1,
  ])
})

test('a manager shows the cluster', async () => {
  machine.run('ip', 'address', 'add', '198.18.73.1/24', 'dev', 'lo')
  const init = await daemon.call('POST', '/swarm/init', {
    AdvertiseAddr: '198.18.73.1',
    ListenAddr: '198.18.73.1:2377',
  })
  assert.equal(init.status, 200, init.text)
  const samples = scrape()
  assert.equal(samples.get('swarm_node_manager'), 1)
  assert.equal(samples.get('swarm_manager_leader'), 1)
  const states = [...samples].filter(([key]) => key.startsWith('swarm_manager_nodes{'))
  assert.equal(
    states.reduce((sum, [, count]) => sum + count, 0),
    1,
  )
  assert.equal(samples.get('swarm_manager_tasks_total{state="running"}'), 0)
  assert.equal(samples.get('swarm_raft_members'), 1)
  assert.ok((samples.get('swarm_raft_applied_index') ?? 0) > 0)
  assert.ok((samples.get('swarm_manager_process_resident_memory_bytes') ?? 0) > 1e6)
  assert.ok(
    [...samples.keys()].some(
      (key) => key.startsWith(`swarm_node_info{swarm_id="`) && key.includes(init.json<string>()),
    ),
  )
})

test('only /metrics is served', () => {
  assert.equal(
    machine.run('curl', '--silent', '--output', '/dev/null', '--write-out', '%{http_code}', 'http://127.0.0.1:9323/'),
    '404',
  )
})

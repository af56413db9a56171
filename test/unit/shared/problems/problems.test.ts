/** Puts objects into a real store, and checks which problems the manager's handler reports. */
import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { test } from 'node:test'
import { BackupSettings, CertificateState, NodeAvailability, ReleaseState } from '../../../../proto/gen/objects.ts'
import { StoredUser, TaskState, UpdateState } from '../../../../proto/gen/objects.ts'
import { toVisibleProblem } from '../../../../src/api/routes/monitoring/status.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { createRoot } from '../../../../src/manager/ca/authority.ts'
import { BackupItem } from '../../../../proto/gen/backup.ts'
import { findBackupProblems } from '../../../../src/shared/problems/backups.ts'
import { findCertificateProblems } from '../../../../src/shared/problems/http.ts'
import { findKeyProblems, findRootProblems } from '../../../../src/shared/problems/keys.ts'
import type { NodeRoute } from '../../../../src/shared/api-types/http.ts'
import {
  formatMessage,
  parseNodeReport,
  toRouteReports,
  type StatusFacts,
} from '../../../../src/shared/problems/index.ts'
import { completed, DOWN, failed, findProblems, JOB, lost, running, service, starting, unplaced } from './scene.ts'
import type { Scene } from './scene.ts'

const claims = [{ serviceName: 'web', slots: [1] }]
const route = (errorsPerSecond: number) => ({ id: 'web/site', requestsPerSecond: 10, errorsPerSecond })
const updating = service('web', { updateStatus: { state: UpdateState.UPDATING } })

const inCloud = { description: { localSubnets: ['172.17.0.0/16', '10.0.0.0/16'] } }

const reporting = (container: object, nodeId = 'w1') => ({ reports: [{ nodeId, containers: [container] }] })
const straining = (strain: object, nodeId = 'w1') => ({ reports: [{ nodeId, strains: [strain] }] })
const KILLED = { taskId: 't0', outOfMemory: true }

test('status names an address that has reached a limit of the proxy', async () => {
  const request = straining({ kind: 'proxy-requests', culprit: '192.0.2.7', amount: 4_096 })
  assert.deepEqual((await findProblems({ tasks: [running], request })).map(formatMessage), [
    'The HTTP proxy on node w1 refuses requests from one address: 192.0.2.7 has too many open requests (the limit is 4096).',
  ])
})

test('status names a service that keeps growing, and the largest user of CPUs or process ids instead of its victim', async () => {
  const describe = async (strain: object, tasks = [running]) =>
    (await findProblems({ tasks, request: straining(strain) })).map(formatMessage)
  assert.deepEqual(await describe({ kind: 'growth', taskId: 't0', amount: 3e8, durationMs: 7_200_000 }), [
    'The memory of service web keeps growing, by 300MB in 2 hours (on w1).',
  ])
  assert.deepEqual(await describe({ kind: 'cpu', culprit: 'web', amount: 1.72, durationMs: 1_800_000 }), [
    'All CPUs of node w1 have been busy for 30 minutes: service web uses the most, 1.7 CPUs.',
  ])
  assert.deepEqual(await describe({ kind: 'node-pids', culprit: 'bomb', amount: 9_000 }, [failed]), [
    'The containers of node w1 have used up their process ids: container bomb has 9000 processes and threads.',
  ])
})

test('status names a killed process, its service and its growth, and advises a limit only for a service that has grown', async () => {
  const tasks = [{ ...running, serviceAnnotations: { name: 'web' } }]
  const find = async (strain: object) =>
    findProblems({ tasks, request: straining({ kind: 'kill', taskId: 't0', ...strain }) })
  const [grown] = await find({ culprit: 'php\x1b-fpm', amount: 870 * 2 ** 20 })
  assert.equal(
    formatMessage(grown!),
    'The process php?-fpm of service web was killed, because its node ran out of memory after the service had grown by 870 MiB (on w1).',
  )
  assert.match(JSON.stringify(grown), /--limit-memory SIZE web/)
  assert.doesNotMatch(JSON.stringify((await find({}))[0]!), /leak|--limit-memory/)
})

const HEALTHY: Readonly<Record<string, Scene>> = {
  'a kill for lack of memory in an earlier version': {
    services: [service('web', { specVersion: 2 })],
    tasks: [failed, { ...running, specVersion: 2 }],
    request: reporting(KILLED),
  },
  "a node's claim that the task of another grows": { request: straining({ kind: 'growth', taskId: 't0' }, 'm1') },
  "a node's claim about the task of another": { request: reporting(KILLED, 'm1') },
  'a manager that is down for its reboot': {
    nodes: { m2: DOWN },
    unreachable: ['m2'],
    maintenance: { state: 'running', members: [{ nodeId: 'm2', state: 'rebooting' }] },
  },
  'an upgrade that is on trial for long': { maintenance: { state: 'trial', upgrade: {} }, laterMs: 700_000 },
  "an ingress network that overlaps with a node's network": {
    nodes: { w1: inCloud },
    networks: [{ spec: { ingress: true } }],
  },
  'a running service': {},
  'the data of a lost node that a service uses': { volumes: [{ name: 'db.lost-20270314-093000', needed: true }] },
  'a task that starts': { tasks: [starting] },
  'a service that was scaled to zero after a failure': { services: [service('web', {}, 0)], tasks: [failed] },
  'an update between its old and its new task': {
    services: [updating],
    tasks: [{ state: TaskState.SHUTDOWN }, starting],
  },
  'a new version that starts after a crash loop': {
    services: [service('web', { specVersion: 2 })],
    tasks: [failed, failed, failed, { ...starting, specVersion: 2 }],
  },
  'a single failure whose replacement runs': { tasks: [failed, running] },
  'a crash loop whose last task keeps running': { tasks: [failed, failed, failed, running], laterMs: 20_000 },
  'a drained worker that is switched off': {
    nodes: { w1: { ...DOWN, spec: { availability: NodeAvailability.DRAIN } } },
    tasks: [lost, { ...running, nodeId: 'm1' }],
  },
  'a current replica on a drained node': {
    nodes: { m2: { spec: { availability: NodeAvailability.DRAIN } } },
    volumes: [{ needed: true, replication: { copies: [{ nodeId: 'm2' }], notice: 'no automatic failover, because…' } }],
  },
  'a task that waits for the move of its volume': {
    tasks: [unplaced],
    volumes: [{ claims, operation: { id: 'move' } }],
  },
  'a job that has succeeded after a failed run': {
    services: [service('web', { spec: { mode: { mode: JOB } } })],
    tasks: [failed, { state: TaskState.COMPLETE, jobIteration: 1 }],
  },
  'a job that runs again after a power cut': {
    services: [service('web', { spec: { mode: { mode: JOB } } })],
    tasks: [{ ...failed, error: 'task: non-zero exit (255): its node went down' }, running],
  },
  'a few errors on a busy route': { request: { reports: [{ nodeId: 'm1', routes: [route(0.2)] }] } },
  'a large disk with 5% free': {
    request: { reports: [{ nodeId: 'm1', places: [{ kind: 'data-root', freeBytes: 50e9, totalBytes: 1e12 }] }] },
  },
  'a command that is repeated with a long restart delay': {
    services: [service('web', { spec: { task: { restart: { delayNs: 60e9 } } } })],
    tasks: [completed, completed, completed, starting],
  },
  'a single manager': { managers: ['m1'] },
}

for (const [name, scene] of Object.entries(HEALTHY))
  test(`status reports no problem for ${name}`, async () => assert.deepEqual(await findProblems(scene), []))

const TROUBLED: Readonly<Record<string, readonly [Scene, RegExp]>> = {
  'an upgrade that has rolled back': [
    { maintenance: { state: 'stopped', upgrade: {}, error: 'on m2, the new essaimd did not start' } },
    /^The upgrade has failed: on m2, the new essaimd did not start\.$/,
  ],
  'a reboot that waits for long': [
    { maintenance: { state: 'running', waiting: 'm2 does not respond' }, laterMs: 700_000 },
    /^The reboot of the nodes makes no progress: m2 does not respond\.$/,
  ],
  'a crash loop, also while its task runs': [
    { tasks: [failed, failed, failed, running] },
    /^Service web crashes repeatedly: it exits with code 3 \(on w1\)\.$/,
  ],
  'an overlay that overlaps with the network of two nodes': [
    { nodes: { m2: inCloud, w1: inCloud }, networks: [{ spec: { annotations: { name: 'back' } } }] },
    /^Network back \(10\.0\.3\.0\/24\) overlaps with the network 10\.0\.0\.0\/16 of node m2 and 1 other node, so/,
  ],
  "an overlay that overlaps with a node's IPv6 network": [
    {
      nodes: { w1: { description: { localSubnets: ['fd00:3::/48'] } } },
      networks: [{ ipam: { configs: [{ subnet: 'fd00:3::/64' }] } }],
    },
    /\(fd00:3::\/64\) overlaps with the network fd00:3::\/48 of node w1/,
  ],
  'a single kill for lack of memory': [
    { tasks: [failed, running], request: reporting(KILLED) },
    /^A process of service web was killed, because it ran out of memory \(on w1\)\.$/,
  ],
  'a crash loop that includes a kill for lack of memory': [
    { tasks: [failed, failed, failed, running], request: reporting(KILLED) },
    /crashes repeatedly/,
  ],
  'a plain container in a crash loop': [
    { request: reporting({ name: 'app', looping: true, exitCode: 3 }) },
    /^On node w1, 1 container outside services crashes repeatedly: app exits with code 3\.$/,
  ],
  'a task that is not restarted': [{ tasks: [failed] }, /runs 0 of 1 task: it exits with code 3/],
  'a replica that cannot be placed': [
    { services: [service('web', {}, 2)], tasks: [running, { ...unplaced, slot: 2 }] },
    /runs 1 of 2 tasks: no suitable node/,
  ],
  'a task that does not start for long': [{ tasks: [starting], laterMs: 700_000 }, /a task is still preparing/],
  'an update whose new task cannot be placed': [
    { services: [updating], tasks: [running, unplaced] },
    /cannot continue/,
  ],
  'a scheduled job that has failed, during its next run': [
    { services: [service('web', { spec: { mode: { mode: JOB } } })], tasks: [failed, { ...running, jobIteration: 1 }] },
    /^Job web has failed/,
  ],
  'a dead node with its service, route, replicated volume and broken paths': [
    {
      nodes: { w1: DOWN, m1: { description: { networkProblems: ['m1 cannot reach the tasks on w1: silent'] } } },
      tasks: [lost, unplaced],
      volumes: [{ needed: true, replication: { notice: 'waiting for w1' } }],
      request: {
        reports: [
          { nodeId: 'm1', routes: [route(10)] },
          { nodeId: 'w1', error: 'the node is down' },
        ],
      },
    },
    /^Node w1 is down: it has stopped sending heartbeats\.$/,
  ],
  'a dead manager of three': [{ nodes: { m3: DOWN }, unreachable: ['m3'] }, /m3 is down.*the majority is lost/],
  'a locked manager on a ready node': [{ unreachable: ['m3'] }, /cannot reach the manager on m3; if one more/],
  'a drained manager of three that is switched off': [
    { nodes: { m3: { ...DOWN, spec: { availability: NodeAvailability.DRAIN } } }, unreachable: ['m3'] },
    /the majority is lost/,
  ],
  'two managers': [{ managers: ['m1', 'm2'] }, /has two managers/],
  'a lost majority, whatever the store says': [
    { hasLeader: false, unreachable: ['m2', 'm3'], tasks: [failed] },
    /^Manager m1 has no majority, because it cannot reach m2, m3/,
  ],
  'both ends of a broken path': [
    {
      nodes: {
        m1: { description: { networkProblems: ['m1 cannot reach the tasks on w1: firewall'] } },
        w1: { description: { networkProblems: ['w1 cannot reach the tasks on m1: firewall'] } },
      },
    },
    /^Node m1 cannot reach the tasks on w1: firewall \(and 1 more broken path\)/,
  ],
  'a full disk and the task that fails on it': [
    {
      nodes: { w1: { description: { diskNearlyFull: true } } },
      tasks: [{ ...failed, error: 'no space left on device' }],
    },
    /^The disk of node w1 is nearly full/,
  ],
  'several nodes that do not respond': [
    { request: { reports: ['m1', 'w1'].map((nodeId) => ({ nodeId, error: 'too late' })) } },
    /^The nodes m1, w1 send heartbeats, but no responses to calls: too late/,
  ],
  'a data root without inodes': [
    {
      request: {
        reports: [
          {
            nodeId: 'm1',
            places: [
              {
                kind: 'data-root',
                freeBytes: 15e9,
                totalBytes: 20e9,
                freeInodes: 5e4,
                totalInodes: 1e6,
                grown: [{ name: 'volume mail', bytes: 4e6, files: 9e5 }],
              },
            ],
          },
        ],
      },
    },
    /m1 is filling up: 50000 of 1000000 inodes are free: .* volume mail \(4MB in 900000 files\)/,
  ],
  'the data that a failover has set aside': [
    { volumes: [{ name: 'db.lost-20270314-093000' }] },
    /^Volume db\.lost-20270314-093000 has the data that db had on a node that was lost/,
  ],
  'a removed volume that has been deleted for space': [
    { request: { reports: [{ nodeId: 'm1', lostPoints: ['the removed volume mail'] }] } },
    /m1 has deleted data, .* the removed volume mail/,
  ],
  'a volume that has lacked its restore points for two days, and a report from a node that does not own it': [
    {
      volumes: [{ claims }],
      request: {
        reports: ['w1', 'm1'].map((nodeId) => ({
          nodeId,
          missingPoints: [{ volumeId: 'v', forMs: 2e8, reason: `the disk of ${nodeId} is too full` }],
        })),
      },
    },
    /Volume data has got no restore point for 2 days: the disk of w1 is too full/,
  ],
  'a disk that fills': [
    { request: { reports: [{ nodeId: 'm1', places: [{ kind: 'data-root', freeBytes: 1e9, totalBytes: 20e9 }] }] } },
    /m1 is filling up: 1GB of 20GB are free/,
  ],
  'missing data and the task that waits for it': [
    { tasks: [unplaced], volumes: [{ claims, needed: true, missing: true }] },
    /^The data of volume data is missing/,
  ],
  'a replica that lags': [
    { volumes: [{ needed: true, replication: { notice: '1 of 2 replicas (m1: copying)' } }] },
    /^Volume data is not protected as it should be: 1 of 2 replicas/,
  ],
  'errors of a route, added up over the nodes': [
    { request: { reports: [0, 4].map((errors, index) => ({ nodeId: `m${index + 1}`, routes: [route(errors)] })) } },
    /^Route web\/site has responded to 20% of/,
  ],
  'an error with control characters': [
    { tasks: [{ ...failed, error: 'no suitable node \x1b[2J\nb' }] },
    /node {2}\[2J b \(on w1\)/,
  ],
}

for (const [name, [scene, pattern]] of Object.entries(TROUBLED))
  test(`status reports one problem for ${name}`, async () => {
    const messages = (await findProblems(scene)).map(formatMessage)
    assert.equal(messages.length, 1, messages.join('\n'))
    assert.match(messages[0]!, pattern)
  })

test('a certificate is a problem when its renewal fails, or when it is from a secret and ends soon', () => {
  const day = 86_400_000
  const certificates = [
    { domain: 'fine', state: 'valid', source: 'ca', notAfterMs: 3 * day },
    { domain: 'ordering', state: 'self-signed', reason: 'the order is in progress' },
    { domain: 'refused', state: 'valid', source: 'ca', notAfterMs: 20 * day, reason: 'refused', retryAtMs: 1 },
    { domain: 'own', state: 'valid', source: 'secret own', notAfterMs: 10 * day },
  ].map((fields) => CertificateState.create(fields))
  const found = findCertificateProblems({ certificates, dateMs: 0 } as Partial<StatusFacts> as StatusFacts)
  assert.deepEqual(found.map(formatMessage), [
    'The certificate of refused is not renewed, and expires on 1970-01-21: refused.',
    'The certificate of own is not renewed, and expires on 1970-01-11.',
  ])
})

test('the root certificate is a problem from 90 days before its end', async () => {
  const { certificatePem: rootCaPem } = await createRoot({ random: systemRandom }, Date.now())
  const expiryMs = new X509Certificate(rootCaPem).validToDate.getTime()
  const count = (days: number): number =>
    findRootProblems({ rootCaPem, dateMs: expiryMs - days * 86_400_000 } as Partial<StatusFacts> as StatusFacts).length
  assert.deepEqual([91, 90, -1].map(count), [0, 1, 1])
})

test('a key is a problem from 30 days before its end until a week after it, once for each user', () => {
  const key = (userName: string, days: number, lastDays = 400) => {
    const notAfterMs = days * 86_400_000
    const lastDateMs = lastDays * 86_400_000
    return { id: 'k', kind: 'key', name: 'laptop', userId: userName, userName, notAfterMs, lastDateMs }
  }
  const keys = [key('far', 41), key('near', 40), key('near', 20), key('last', 20, 20), key('late', 9), key('gone', 2)]
  const found = findKeyProblems({ keys, dateMs: 10 * 86_400_000 } as Partial<StatusFacts> as StatusFacts)
  assert.deepEqual(
    found.map(({ message, advice }) => `${message}: ${/"(.*?)"/.exec(advice)?.[1] ?? ''}`),
    [
      'The key laptop of user near expires on 1970-01-21: essaim key renew',
      'The key laptop of user last expires on 1970-01-21: essaim user link last',
      'The key laptop of user late has expired on 1970-01-10: essaim user link late',
    ],
  )
})

test("a viewer sees the problems of nodes and of its stacks, without details or other stacks' names", async () => {
  const problems = await findProblems({
    nodes: { w1: DOWN },
    services: [service('web'), service('bank'), service('bank2')],
    tasks: [running, { ...running, serviceId: 'bank' }, { ...failed, serviceId: 'bank2', nodeId: 'm1' }],
    request: {
      reports: [{ nodeId: 'm1', warnings: ['volume bank'], routes: [{ id: 'web/site', problem: 'bad hash $2y$' }] }],
      undelivered: { bank: 'refused' },
    },
  })
  const viewer = StoredUser.fromPartial({ spec: { role: 'viewer', grants: { Stacks: { values: ['web'] } } } })
  const visible = problems.flatMap((problem) => toVisibleProblem(viewer, problem) ?? [])
  assert.deepEqual([problems.length, ...visible.map(({ id }) => id)], [5, 'node/w1', 'route/web/site'])
  assert.doesNotMatch(JSON.stringify(visible), /bank|hash/)
})

test('many broken routers of one stack are one problem for each service, and hide no route of another stack', async () => {
  const quiet = { Loss: '', Problem: '', RequestsPerSecond: 0, ErrorsPerSecond: 0 }
  const routes = [
    ...Array.from({ length: 300 }, (_, at) => ({ ...quiet, ID: `web/r${at}`, Stack: 'web', Problem: 'wrong' })),
    { ...quiet, ID: 'bank/site', Stack: 'bank', RequestsPerSecond: 1, ErrorsPerSecond: 1 },
  ] as NodeRoute[]
  const problems = await findProblems({
    services: [service('web'), service('bank')],
    tasks: [running, { ...running, serviceId: 'bank' }],
    request: { reports: [{ ...parseNodeReport({ routes: toRouteReports(routes) }), nodeId: 'm1' }] },
  })
  assert.deepEqual(
    problems.map(({ id }) => id),
    ['route/bank/site', 'route/web/r0'],
  )
})

test('a dead node names its service also before the scheduler has refused the replacement', async () => {
  const problems = await findProblems({ nodes: { w1: DOWN }, tasks: [lost, { state: TaskState.NEW, nodeId: '' }] })
  assert.deepEqual(
    problems.map(({ id, services }) => [id, ...services.map(({ name }) => name)]),
    [['node/w1', 'web']],
  )
})

test('a failed backup of a volume is blamed on the target only if the state cannot be saved either', () => {
  const causes = (state: string): readonly string[] | undefined => {
    const items = [
      BackupItem.fromPartial({ state, repository: { id: 'cluster', pruneError: 'access denied' } }),
      BackupItem.fromPartial({ state: 'failed', repository: { id: 'volume-db', volume: { nodeId: 'w1' } } }),
    ]
    const settings = BackupSettings.fromPartial({ enabled: true, target: { url: 's3:example.org/backups' } })
    return findBackupProblems({ settings, readOnly: false, items, uncovered: [], shadowed: [] }).find(
      ({ id }) => id === 'backup/volume-db',
    )?.causes
  }
  assert.deepEqual(causes('ok'), ['node/w1'])
  assert.deepEqual(causes('failed'), ['node/w1', 'backup/cluster'])
})

test('status blames a changed address for a silent worker only while that worker cannot know a manager', async () => {
  const advise = async (managers: readonly string[], stale: string, lostAddress?: object) => {
    const nodes = {
      m1: { manager: { address: 'new:2377' } },
      m2: { manager: { address: 'other:2377' } },
      w1: { ...DOWN, staleManagerAddress: stale },
    }
    const problems = await findProblems({ managers, nodes, request: { ...(lostAddress && { lostAddress }) } })
    return problems.filter(({ kind }) => kind !== 'no-backup').map(({ advice }) => /"essaim (.*?)"/.exec(advice)?.[1])
  }
  const lost = { nodeId: 'm1', address: 'new', flags: '--advertise-addr newer' }
  assert.deepEqual(await advise(['m1'], 'old:2377'), ['swarm join new:2377'])
  assert.deepEqual(await advise(['m1'], 'new:2377'), ['node rm w1'])
  assert.deepEqual(await advise(['m1'], 'old:2377', lost), ['swarm init --force-new-cluster --advertise-addr newer'])
  assert.deepEqual(await advise(['m1', 'm2', 'm3'], 'other:2377', lost), ['node rm w1', 'node demote m1'])
})

test('a problem soon after a release names that release and the rollback', async () => {
  const release = { number: 2, user: 'anna', state: ReleaseState.COMPLETE }
  const advise = async (scene: Scene): Promise<string> => {
    const [problem] = await findProblems({ request: { reports: [{ nodeId: 'm1', routes: [route(9)] }] }, ...scene })
    return (problem ?? assert.fail()).advice
  }
  const named = /Release 2 by anna came shortly before; "essaim stack rollback web"/
  assert.match(await advise({ release }), named)
  assert.match(await advise({ release, tasks: [failed, failed, failed, starting] }), named)
  assert.doesNotMatch(await advise({ release, laterMs: 3_600_000 }), /rollback web" takes/)
  assert.doesNotMatch(await advise({ release: { ...release, number: 1 } }), /rollback web" takes/)
})

test('only deployers and admins read the error of a task that quotes its command', async () => {
  const error = 'starting container failed: exec: "mysql -pSECRET": executable file not found in $PATH'
  const [problem = assert.fail()] = await findProblems({ tasks: [{ ...failed, error }] })
  const showTo = (role: string): string => {
    const user = StoredUser.fromPartial({ spec: { role, grants: { Stacks: { values: ['web'] } } } })
    return formatMessage(toVisibleProblem(user, problem) ?? assert.fail())
  }
  const inAlerts = formatMessage(problem)
  assert.equal(inAlerts, 'Service web runs 0 of 1 task: its command cannot be run (on w1).')
  assert.equal(showTo('viewer'), inAlerts)
  for (const role of ['deployer', 'admin']) assert.match(showTo(role), /-pSECRET/)
})

test('a node that cannot contain stacks is a problem only while it has a task that should be contained', async () => {
  const listKinds = async (description: object, containment?: object) => {
    const problems = await findProblems({ nodes: { w1: { description } }, tasks: [{ ...running, containment }] })
    return problems.map(({ kind }) => kind)
  }
  const unable = { userNamespaceProblem: 'the kernel is too old' }
  assert.deepEqual(await listKinds(unable), [])
  assert.deepEqual(await listKinds(unable, { ownIds: false }), [])
  assert.deepEqual(await listKinds({}, { ownIds: true }), [])
  assert.deepEqual(await listKinds(unable, { ownIds: true }), ['not-contained'])
})

test('a move does not bring back a crash loop that has ended', async () => {
  const moved = { state: TaskState.SHUTDOWN }
  assert.deepEqual(await findProblems({ tasks: [failed, failed, failed, moved, moved, moved, starting] }), [])
  const [problem] = await findProblems({ tasks: [failed, failed, moved, moved, moved, failed, starting] })
  assert.equal(problem?.kind, 'crash-loop')
})

test('tasks that have ended with their node are no crash loop', async () => {
  const rebooted = { ...failed, cause: { code: 'node-down' } }
  assert.deepEqual(await findProblems({ tasks: [rebooted, rebooted, rebooted, running] }), [])
})

test('status names a service whose replicas are all in one zone, although another zone has room', async () => {
  const inZone = (zone: string) => ({ spec: { annotations: { labels: { zone } } } })
  const nodes = { m1: inZone('a'), m2: inZone('a'), m3: inZone('b'), w1: inZone('b') }
  const placement = { preferences: [{ spreadDescriptor: 'node.labels.zone' }] }
  const services = [service('web', { spec: { task: { placement } } }, 2)]
  const listKinds = async (nodeId: string) => {
    const problems = await findProblems({ nodes, services, tasks: [running, { ...running, slot: 2, nodeId }] })
    return problems.map(({ kind }) => kind)
  }
  assert.deepEqual(await listKinds('m3'), ['not-spread'])
  assert.deepEqual(await listKinds('m1'), [])
})

test('status does not advise restoring a volume that has no backup', async () => {
  const [problem] = await findProblems({ tasks: [unplaced], volumes: [{ claims, needed: true, missing: true }] })
  assert.match(problem?.advice ?? '', /It has no backup; "essaim volume rm --force data"/)
})

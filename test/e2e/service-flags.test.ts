/** Each flag of `docker service create` and `update` has its effect on the container, or is refused. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'flags:1'
const directory = mkdtempSync('/tmp/e2flg-')
let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2flg', prefix: '198.18.212', hosts: ['m1'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  await m1.docker('network', 'create', '--driver', 'overlay', 'flagged')
  writeFileSync(join(directory, 'env'), 'FROM_FILE=yes\n')
})
after(async () => {
  rmSync(directory, { recursive: true, force: true })
  await cluster[Symbol.asyncDispose]()
})

const SCRIPT = `cat /etc/resolv.conf /etc/hosts /proc/self/status; env; echo "host $(hostname)"; pwd; ulimit -Sn; ulimit -Hn; cat /proc/1/oom_score_adj; cat /proc/1/cmdline | tr '\\0' ' '; echo; cat /proc/mounts; cat /proc/sys/net/ipv4/ip_unprivileged_port_start; (: > /forbidden); (: > /scratch/allowed) && echo writes`

interface Inspected {
  readonly Config: {
    readonly Labels: Readonly<Record<string, string>>
    readonly StopSignal: string
    readonly StopTimeout: number
    readonly Tty: boolean
    readonly Healthcheck: object
  }
  readonly HostConfig: {
    readonly LogConfig: object
    readonly Memory: number
    readonly NanoCpus: number
    readonly PidsLimit: number
    readonly MemoryReservation: number
  }
}

/** Returns what a process in the service's container sees, and the engine's `inspect` of the container. */
async function look(service: string): Promise<{ readonly text: string; readonly inspected: Inspected }> {
  const [task] = await settledTasks(m1, service, 1)
  const id = task?.Status.ContainerStatus?.ContainerID ?? ''
  const { stdout, stderr } = await m1.tryDocker('exec', id, 'sh', '-c', SCRIPT)
  return { text: stdout + stderr, inspected: (JSON.parse(await m1.docker('inspect', id)) as readonly Inspected[])[0]! }
}

function sees(text: string, expected: readonly RegExp[]): void {
  for (const pattern of expected) assert.match(text, pattern)
}

test('the flags of service create take effect in the container', async () => {
  const flags = [
    ...[
      '--cap-add',
      'NET_ADMIN',
      '--cap-drop',
      'MKNOD',
      '--container-label',
      'inner=yes',
      '--label',
      'outer=yes',
      '--dns',
      '10.9.9.9',
      '--dns-option',
      'ndots:3',
      '--dns-search',
      'example.org',
    ],
    ...[
      '--entrypoint',
      'sleep',
      '--env',
      'A=1',
      '--env-file',
      join(directory, 'env'),
      '--group',
      '50',
      '--host',
      'db:10.1.1.1',
      '--hostname',
      'h-{{.Task.Slot}}',
      '--init',
      '--isolation',
      'default',
    ],
    ...[
      '--health-cmd',
      'true',
      '--health-interval',
      '5s',
      '--health-retries',
      '4',
      '--health-start-interval',
      '1s',
      '--health-start-period',
      '2s',
      '--health-timeout',
      '3s',
    ],
    ...[
      '--limit-cpu',
      '0.5',
      '--limit-memory',
      '64m',
      '--limit-pids',
      '77',
      '--reserve-memory',
      '8m',
      '--log-driver',
      'json-file',
      '--log-opt',
      'max-size=1m',
      '--oom-score-adj',
      '500',
    ],
    ...[
      '--mount',
      'type=tmpfs,target=/scratch,tmpfs-size=1048576',
      '--mount',
      'type=bind,source=/tmp,target=/host,readonly',
      '--mount',
      'type=volume,source=kept,target=/kept',
      '--network',
      'name=flagged,alias=other',
    ],
    ...[
      '--read-only',
      '--stop-grace-period',
      '3s',
      '--stop-signal',
      'SIGINT',
      '--sysctl',
      'net.ipv4.ip_unprivileged_port_start=80',
      '--tty',
      '--ulimit',
      'nofile=1000:2000',
      '--user',
      '33:33',
      '--workdir',
      '/etc',
    ],
  ]
  await m1.docker('service', 'create', '--detach', '--name', 'made', ...flags, IMAGE, '100000')
  const { text, inspected } = await look('made')
  sees(text, [
    ...[
      /^nameserver 127\.0\.0\.11$/m,
      /^search example\.org/m,
      /^options .*ndots:3/m,
      /^10\.1\.1\.1\s+db$/m,
      /^A=1$/m,
      /^FROM_FILE=yes$/m,
      /^host h-1$/m,
      /^\/etc$/m,
      /^1000\n2000\n500$/m,
    ],
    ...[
      /^Uid:\t33\t33/m,
      /^Gid:\t33\t33/m,
      /^Groups:\t.*\b50\b/m,
      /(docker-init|tini).* sleep 100000/,
      /tmpfs \/scratch tmpfs .*size=1024k/,
      / \/host \S+ ro,/,
      / \/kept /,
      /^80$/m,
      /forbidden: Read-only/,
      /^writes$/m,
    ],
  ])
  const bounding = BigInt(`0x${/^CapBnd:\t(\w+)$/m.exec(text)?.[1] ?? '0'}`)
  assert.deepEqual([(bounding >> 12n) & 1n, (bounding >> 27n) & 1n], [1n, 0n], 'NET_ADMIN is there, MKNOD is not')
  const { Config, HostConfig } = inspected
  assert.deepEqual(
    [Config.Labels['inner'], Config.Labels['outer'], Config.StopSignal, Config.Tty],
    ['yes', undefined, 'SIGINT', true],
  )
  assert.deepEqual(Config.Healthcheck, {
    Test: ['CMD-SHELL', 'true'],
    Interval: 5e9,
    Timeout: 3e9,
    StartPeriod: 2e9,
    StartInterval: 1e9,
    Retries: 4,
  })
  assert.deepEqual(HostConfig.LogConfig, { Type: 'json-file', Config: { 'max-size': '1m' } })
  assert.deepEqual(
    [HostConfig.NanoCpus, HostConfig.Memory, HostConfig.PidsLimit, HostConfig.MemoryReservation],
    [5e8, 64 * 1024 * 1024, 77, 8 * 1024 * 1024],
  )
})

test('service update changes only the given settings of the container', async () => {
  const flags = [
    ...[
      '--args',
      '99999',
      '--cap-add',
      'MKNOD',
      '--container-label-add',
      'more=1',
      '--container-label-rm',
      'inner',
      '--dns-option-rm',
      'ndots:3',
      '--dns-option-add',
      'ndots:4',
      '--dns-search-rm',
      'example.org',
      '--dns-search-add',
      'example.net',
    ],
    ...[
      '--env-rm',
      'A',
      '--env-add',
      'B=2',
      '--group-rm',
      '50',
      '--group-add',
      '51',
      '--host-rm',
      'db:10.1.1.1',
      '--host-add',
      'db:10.1.1.2',
      '--hostname',
      'changed',
      '--init=false',
      '--no-healthcheck',
      '--limit-memory',
      '32m',
    ],
    ...[
      '--log-opt',
      'max-size=2m',
      '--log-driver',
      'local',
      '--mount-rm',
      '/host',
      '--oom-score-adj',
      '600',
      '--read-only=false',
      '--stop-signal',
      'SIGTERM',
      '--sysctl-rm',
      'net.ipv4.ip_unprivileged_port_start',
      '--tty=false',
    ],
    ...[
      '--ulimit-rm',
      'nofile',
      '--ulimit-add',
      'nofile=1001:2001',
      '--user',
      '34',
      '--workdir',
      '/www',
      '--update-monitor',
      '100ms',
    ],
  ]
  await m1.docker('service', 'update', '--detach', ...flags, 'made')
  await eventually(
    'the update',
    async () => (await m1.docker('service', 'inspect', '--format', '{{.UpdateStatus.State}}', 'made')) === 'completed',
  )
  const { text, inspected } = await look('made')
  sees(text, [
    ...[
      /^search example\.net/m,
      /ndots:4/,
      /^10\.1\.1\.2\s+db$/m,
      /^B=2$/m,
      /^FROM_FILE=yes$/m,
      /^host changed$/m,
      /^\/www$/m,
      /^1001\n2001\n600$/m,
      /^Uid:\t34\t34/m,
      /^Groups:\t.*\b51\b/m,
      /^sleep 99999 $/m,
      /^0\nwrites$/m,
      /^writes$/m,
    ],
  ])
  assert.doesNotMatch(text, /^A=1$|ndots:3|example\.org|10\.1\.1\.1\s|\/host |Read-only/m)
  const { Config, HostConfig } = inspected
  assert.deepEqual(
    [Config.Labels['inner'], Config.Labels['more'], Config.StopSignal, Config.Tty, Config.Healthcheck],
    [undefined, '1', 'SIGTERM', false, { Test: ['NONE'] }],
  )
  assert.deepEqual(
    [HostConfig.LogConfig, HostConfig.Memory, HostConfig.NanoCpus],
    [{ Type: 'local', Config: { 'max-size': '2m' } }, 32 * 1024 * 1024, 5e8],
  )
})

const REFUSED: readonly (readonly [string, readonly string[], RegExp])[] = [
  ['a Windows account', ['--credential-spec', 'file://spec.json'], /Windows/i],
  ['an isolation of Windows', ['--isolation', 'hyperv'], /isolation/i],
  ['a cluster volume', ['--mount', 'type=cluster,source=x,target=/x'], /cluster volumes|CSI/i],
  ['a log driver that is not there', ['--log-driver', 'awslogs'], /no log driver named 'awslogs'/],
]
for (const [what, flags, words] of REFUSED) {
  test(`${what} is refused`, async () => {
    const { status, stderr } = await m1.tryDocker('service', 'create', '--detach', ...flags, IMAGE)
    assert.equal(status, 1, stderr)
    assert.match(stderr, words)
  })
}

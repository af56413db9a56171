/** Checks the effect of each flag of essaimd. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { ContainerInspect } from '../../../src/shared/api-types/containers.ts'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('g')
const configFile = join(machine.directory, 'daemon.json')
writeFileSync(configFile, JSON.stringify({ labels: ['stage=one'], 'insecure-registries': ['one.test:5000'] }))
const daemon = machine.daemon([
  ...[
    '--config-file',
    configFile,
    '--bip',
    '172.30.9.1/24',
    '--fixed-cidr',
    '172.30.9.128/25',
    '--ip-masq=false',
    '--mtu',
    '1400',
    '--ip',
    '127.0.0.1',
  ],
  ...[
    '--default-ipc-mode',
    'shareable',
    '--default-cgroupns-mode',
    'private',
    '--default-ulimit',
    'nofile=123:456',
    '--default-shm-size',
    '5m',
    '--no-new-privileges',
    '--seccomp-profile',
    'unconfined',
  ],
  ...[
    '--dns',
    '192.0.2.7',
    '--dns-search',
    'x.test',
    '--dns-opt',
    'ndots:3',
    '--log-driver',
    'local',
    '--log-opt',
    'max-size=1m',
    '--default-address-pool',
    'base=10.99.0.0/16,size=24',
  ],
  ...[
    '--registry-mirror',
    'https://mirror.test',
    '--node-generic-resource',
    'gpu=2',
    '--host-gateway-ip',
    '192.0.2.9',
    '--default-runtime',
    'runc',
    '--max-concurrent-downloads',
    '2',
  ],
])

before(async () => {
  await daemon.start()
  await daemon.importBox(['sh', 'cat', 'grep', 'sleep', 'df', 'ip'])
})
after(() => machine.remove())

async function create(config: object): Promise<string> {
  const reply = await daemon.call('POST', '/containers/create', { Image: 'box:1', Cmd: ['sleep', '1000'], ...config })
  assert.equal(reply.status, 201, reply.text)
  const { Id } = reply.json<{ Id: string }>()
  const started = await daemon.call('POST', `/containers/${Id}/start`)
  assert.equal(started.status, 204, started.text)
  return Id
}

const inspect = async (id: string): Promise<ContainerInspect> =>
  (await daemon.call('GET', `/containers/${id}/json`)).json<ContainerInspect>()

/** Runs a script in a new container and returns its output. */
async function printed(script: string, hostConfig: object = {}): Promise<string> {
  const id = await create({ Cmd: ['sh', '-c', script], Tty: true, HostConfig: hostConfig })
  await daemon.call('POST', `/containers/${id}/wait`)
  return (await daemon.call('GET', `/containers/${id}/logs?stdout=1`)).text.replaceAll('\r', '')
}

const info = async <T>(): Promise<T> => (await daemon.call('GET', '/info')).json<T>()

test('the default bridge is as the flags say', async () => {
  const bridge = (await daemon.call('GET', '/networks/bridge')).json<{
    IPAM: { Config: readonly object[] }
    Options: Readonly<Record<string, string>>
  }>()
  assert.deepEqual(bridge.IPAM.Config, [{ Subnet: '172.30.9.0/24', IPRange: '172.30.9.128/25', Gateway: '172.30.9.1' }])
  assert.equal(bridge.Options['com.docker.network.bridge.enable_ip_masquerade'], 'false')
  assert.match(
    (await inspect(await create({}))).NetworkSettings.Networks['bridge']?.IPAddress ?? '',
    /^172\.30\.9\.(1[3-9]\d|12[89]|2\d\d)$/,
  )
  assert.match(await printed('ip link show eth0'), /mtu 1400/)
  // No bridge is masqueraded.
  assert.doesNotMatch(machine.run('nft', 'list', 'set', 'ip', 'essaim', 'e_masq'), /elements/)
  const published = await create({
    ExposedPorts: { '80/tcp': {} },
    HostConfig: { PortBindings: { '80/tcp': [{ HostPort: '8080' }] } },
  })
  assert.deepEqual((await inspect(published)).NetworkSettings.Ports['80/tcp'], [
    { HostIp: '127.0.0.1', HostPort: '8080' },
  ])
})

test('networks of users take their subnets from the pools', async () => {
  await daemon.call('POST', '/networks/create', { Name: 'own' })
  assert.match((await daemon.call('GET', '/networks/own')).text, /"Subnet":"10\.99\.\d+\.0\/24"/)
})

test('containers get the defaults of the daemon', async () => {
  const text = await printed(
    'ulimit -n; ulimit -Hn; grep -E "^(NoNewPrivs|Seccomp):" /proc/self/status; df /dev/shm; cat /etc/resolv.conf /etc/hosts',
    { ExtraHosts: ['gate:host-gateway'] },
  )
  assert.match(text, /^123\n456\n/)
  assert.match(text, /NoNewPrivs:\t1\nSeccomp:\t0\n/)
  assert.match(text, / 5120 .*\/dev\/shm/)
  assert.match(text, /search x\.test/)
  assert.match(text, /options .*ndots:3/)
  assert.match(text, /192\.0\.2\.9\tgate/)
  const { HostConfig } = await inspect(await create({}))
  assert.deepEqual(
    [HostConfig.IpcMode, HostConfig.CgroupnsMode, HostConfig.Runtime, HostConfig.LogConfig],
    ['shareable', 'private', 'runc', { Type: 'local', Config: { 'max-size': '1m' } }],
  )
})

test('the daemon reports its settings', async () => {
  const { Labels, RegistryConfig, GenericResources, DefaultRuntime, LoggingDriver } = await info<{
    Labels: unknown
    RegistryConfig: { Mirrors: unknown }
    GenericResources: unknown
    DefaultRuntime: string
    LoggingDriver: string
  }>()
  assert.deepEqual(
    [Labels, RegistryConfig.Mirrors, DefaultRuntime, LoggingDriver],
    [['stage=one'], ['https://mirror.test/'], 'runc', 'local'],
  )
  assert.deepEqual(GenericResources, [{ DiscreteResourceSpec: { Kind: 'gpu', Value: 2 } }])
})

test('SIGHUP applies valid reloadable settings, ignores the others, and stops nothing', async () => {
  const id = await create({})
  const { pid } = daemon
  const reload = async (settings: string, says: RegExp): Promise<void> => {
    const from = daemon.stderr.length
    writeFileSync(configFile, settings)
    process.kill(pid, 'SIGHUP')
    await eventually(
      'the daemon to tell',
      async () => says.test(daemon.stderr.slice(from)) || Promise.reject(new Error(daemon.stderr.slice(from))),
    )
  }
  interface Shown {
    readonly Labels: readonly string[]
    readonly Debug: boolean
    readonly RegistryConfig: { readonly InsecureRegistryCIDRs: readonly string[]; readonly IndexConfigs: object }
  }
  await reload(
    JSON.stringify({
      labels: ['stage=two', 'more=1'],
      debug: true,
      'insecure-registries': ['two.test:5000'],
      init: true,
    }),
    /"setting":"init"[^]*Reloaded configuration/,
  )
  const after = await info<Shown>()
  assert.deepEqual([after.Labels, after.Debug], [['stage=two', 'more=1'], true])
  assert.ok(
    'two.test:5000' in after.RegistryConfig.IndexConfigs && !('one.test:5000' in after.RegistryConfig.IndexConfigs),
  )
  await eventually('a line of debugging', async () => {
    await daemon.call('GET', '/nowhere')
    return daemon.stderr.includes('"level":"debug"')
  })
  for (const [settings, says] of [
    ['{"labels":', /cannot reload the configuration/],
    ['{"mtu": 9000}', /specified both as a flag and in the configuration file/],
    ['{"default-runtime": "nope"}', /specified both|does not exist/],
  ] as const)
    await reload(settings, says)
  assert.deepEqual((await info<Shown>()).Labels, ['stage=two', 'more=1'])
  assert.equal((await inspect(id)).State.Running, true)
  assert.equal(daemon.pid, pid)
})

test('new flags apply after a restart, and a range outside the bridge is refused', async () => {
  await daemon.end()
  writeFileSync(configFile, '{}')
  assert.match((await daemon.refused({ flags: ['--fixed-cidr', '10.0.0.0/24'] })).stderr, /fixed-cidr/)
  await daemon.start({ flags: ['--mtu', '1300'] })
  assert.match(await printed('ip link show eth0'), /mtu 1300/)
})

test('the help names every flag that has an effect', () => {
  const help = execFileSync(process.execPath, [join(import.meta.dirname, '../../../dist/essaimd.js'), '--help'], {
    encoding: 'utf8',
  })
  for (const flag of [
    'data-root',
    'exec-root',
    'pidfile',
    'host',
    'config-file',
    'label',
    'log-level',
    'debug',
    'insecure-registry',
    'registry-mirror',
    'default-address-pool',
    'bip',
    'node-generic-resource',
    'swarm-default-advertise-addr',
    'metrics-addr',
    'default-runtime',
    'tls',
    'tlsverify',
    'tlscacert',
    'tlscert',
    'tlskey',
    'group',
    'mtu',
    'default-ulimit',
    'log-driver',
    'log-opt',
    'dns',
    'dns-opt',
    'dns-search',
    'userns-remap',
    'icc',
    'no-new-privileges',
    'seccomp-profile',
    'authorization-plugin',
  ])
    assert.match(help, new RegExp(`--${flag}\\b`))
})

/** Validation and conversion of Compose files. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, describe, test } from 'node:test'
import { interpolate } from '../../../src/shared/compose/interpolate.ts'
import { currentDirectory } from '../../../src/cli/stack/directory.ts'
import { loadComposeFiles } from '../../../src/shared/compose/load.ts'
import { mergeTrees } from '../../../src/shared/compose/merge.ts'
import { toStack, type Stack } from '../../../src/shared/compose/stack.ts'

const directory = mkdtempSync(join(tmpdir(), 'essaim-compose-'))
after(() => rmSync(directory, { recursive: true }))
writeFileSync(join(directory, 'vars.env'), '# a comment\nFROM_FILE=1\nBOTH=file\n')
writeFileSync(join(directory, 'token'), 'hush')

const ENVIRONMENT = { HOME: '/root', TAG: '1.2', EMPTY: '' }

function written(text: string): string {
  const file = join(directory, `f${performance.now().toFixed(6)}.yml`)
  writeFileSync(file, text)
  return file
}

/** Writes the files into a new directory. */
function beside(files: Readonly<Record<string, string>>): string {
  const place = mkdtempSync(join(directory, 'set-'))
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(place, name)), { recursive: true })
    writeFileSync(join(place, name), text)
  }
  return place
}

const loaded = (place: string, ...files: readonly string[]): Stack =>
  toStack(
    loadComposeFiles(
      files.map((file) => join(place, file)),
      { directory: currentDirectory(), environment: ENVIRONMENT },
    ),
    { namespace: 's' },
  )

const stack = (text: string): Stack =>
  toStack(loadComposeFiles([written(text)], { directory: currentDirectory(), environment: ENVIRONMENT }), {
    namespace: 's',
  })

/** Converts a file with one service that has these lines. */
function service(lines: string, rest = ''): Record<string, unknown> {
  const [found] = stack(
    `services:\n  web:\n    image: demo\n${lines
      .split('\n')
      .map((line) => `    ${line}`)
      .join('\n')}\n${rest}`,
  ).services
  return { ...found }
}

/** Returns the value at a path such as `TaskTemplate.ContainerSpec.Args`. */
function at(value: unknown, path: string): unknown {
  return path.split('.').reduce<unknown>((inner, key) => (inner as Record<string, unknown> | undefined)?.[key], value)
}

describe('variables', () => {
  const CASES: Readonly<Record<string, string>> = {
    $TAG: '1.2',
    '${TAG}': '1.2',
    'a${TAG}b': 'a1.2b',
    $NOPE: '',
    '${NOPE:-x}': 'x',
    '${EMPTY:-x}': 'x',
    '${EMPTY-x}': '',
    '${NOPE-x}': 'x',
    '${TAG:-x}': '1.2',
    '${TAG:+set}': 'set',
    '${EMPTY:+set}': '',
    '${EMPTY+set}': 'set',
    '${NOPE:-${TAG}}': '1.2',
    '${NOPE:-${ALSO:-deep}}': 'deep',
    $$TAG: '$TAG',
    '$${TAG}': '${TAG}',
    '100%': '100%',
    $: '$',
    'cost: $5': 'cost: $5',
    '${TAG:-{"a":{}}}': '1.2',
    '${constructor}': '',
    '${TAG:?must be there}': '1.2',
  }
  for (const [text, expected] of Object.entries(CASES))
    test(`${text} is "${expected}"`, () => assert.equal(interpolate(text, ENVIRONMENT, 'here'), expected))

  for (const text of ['${', '${TAG', '${1X}', '${TAG!x}']) {
    test(`${text} is refused, with its place`, () =>
      assert.throws(
        () => interpolate(text, ENVIRONMENT, 'services.web.image'),
        /invalid interpolation format for services\.web\.image: .*you may need to escape any \$ with another \$/,
      ))
  }
  test('a missing required variable shows its message', () => {
    assert.throws(
      () => interpolate('${NOPE:?tell me}', ENVIRONMENT, 'here'),
      /required variable NOPE is missing a value: tell me/,
    )
    assert.throws(() => interpolate('${EMPTY:?tell me}', ENVIRONMENT, 'here'), /EMPTY/)
    assert.equal(interpolate('${EMPTY?tell me}', ENVIRONMENT, 'here'), '')
  })
})

describe('a service is converted to a request', () => {
  const SPEC = 'TaskTemplate.ContainerSpec.'
  const DEPLOY = 'TaskTemplate.'
  const CASES: readonly (readonly [what: string, lines: string, path: string, expected: unknown, rest?: string])[] = [
    ['a command in one string', 'command: echo "hello world"', `${SPEC}Args`, ['echo', 'hello world']],
    ['a command in words', 'command: [echo, hello world]', `${SPEC}Args`, ['echo', 'hello world']],
    ['an entry point', 'entrypoint: /bin/sh -c', `${SPEC}Command`, ['/bin/sh', '-c']],
    ['variables as a list', 'environment: [A=1, B=, NOPE, HOME]', `${SPEC}Env`, ['A=1', 'B=', 'HOME=/root', 'NOPE']],
    [
      'variables as a map',
      'environment: { A: 1, B: true, C: null, HOME: null }',
      `${SPEC}Env`,
      ['A=1', 'B=true', 'C', 'HOME=/root'],
    ],
    [
      'a file of variables, under the others',
      'env_file: vars.env\nenvironment: { BOTH: here }',
      `${SPEC}Env`,
      ['BOTH=here', 'FROM_FILE=1'],
    ],
    ['several files of variables', 'env_file: [vars.env]', `${SPEC}Env`, ['BOTH=file', 'FROM_FILE=1']],
    [
      'a port alone',
      'ports: ["6379"]',
      'EndpointSpec.Ports',
      [{ Protocol: 'tcp', TargetPort: 6379, PublishedPort: 0, PublishMode: 'ingress' }],
    ],
    [
      'a published port',
      'ports: ["8080:80"]',
      'EndpointSpec.Ports',
      [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' }],
    ],
    [
      'a range of ports',
      'ports: ["8000-8001:80-81/udp"]',
      'EndpointSpec.Ports',
      [
        { Protocol: 'udp', TargetPort: 80, PublishedPort: 8000, PublishMode: 'ingress' },
        { Protocol: 'udp', TargetPort: 81, PublishedPort: 8001, PublishMode: 'ingress' },
      ],
    ],
    [
      'a port at one address',
      'ports: ["127.0.0.1:8080:80", "[::]::81"]',
      'EndpointSpec.Ports',
      [
        { Protocol: 'tcp', TargetPort: 81, PublishedPort: 0, PublishMode: 'ingress' },
        { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress', HostIP: '127.0.0.1' },
      ],
    ],
    [
      'a port in parts',
      'ports: [{ target: 80, published: 8080, protocol: udp, mode: host }]',
      'EndpointSpec.Ports',
      [{ Protocol: 'udp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'host' }],
    ],
    [
      'a named volume',
      'volumes: ["data:/d:ro"]',
      `${SPEC}Mounts`,
      [
        {
          Type: 'volume',
          Target: '/d',
          ReadOnly: true,
          Source: 's_data',
          VolumeOptions: { Labels: { 'com.docker.stack.namespace': 's' } },
        },
      ],
      'volumes: { data: }',
    ],
    [
      'a volume of its own name',
      'volumes: ["data:/d"]',
      `${SPEC}Mounts.0.Source`,
      'mine',
      'volumes: { data: { name: mine } }',
    ],
    [
      'a volume from elsewhere',
      'volumes: ["data:/d"]',
      `${SPEC}Mounts`,
      [{ Type: 'volume', Target: '/d', Source: 'data', VolumeOptions: {} }],
      'volumes: { data: { external: true } }',
    ],
    [
      'a volume with a driver',
      'volumes: ["data:/d"]',
      `${SPEC}Mounts.0.VolumeOptions.DriverConfig`,
      { Name: 'local', Options: { type: 'tmpfs' } },
      'volumes: { data: { driver: local, driver_opts: { type: tmpfs } } }',
    ],
    [
      'a directory beside the file',
      'volumes: ["./sub:/d"]',
      `${SPEC}Mounts`,
      [{ Type: 'bind', Target: '/d', Source: join(directory, 'sub') }],
    ],
    [
      'an absolute directory, with its propagation',
      'volumes: ["/a:/d:rshared"]',
      `${SPEC}Mounts`,
      [{ Type: 'bind', Target: '/d', Source: '/a', BindOptions: { Propagation: 'rshared' } }],
    ],
    ['a volume without a name', 'volumes: [/d]', `${SPEC}Mounts`, [{ Type: 'volume', Target: '/d' }]],
    [
      'memory as a disk',
      'volumes: [{ type: tmpfs, target: /t, tmpfs: { size: 10m } }]',
      `${SPEC}Mounts`,
      [{ Type: 'tmpfs', Target: '/t', TmpfsOptions: { SizeBytes: 10_485_760 } }],
    ],
    [
      'a health check in one string',
      'healthcheck: { test: curl x, interval: 1m30s, timeout: 500ms, retries: 3, start_period: 40s }',
      `${SPEC}Healthcheck`,
      { Test: ['CMD-SHELL', 'curl x'], Interval: 90e9, Timeout: 0.5e9, Retries: 3, StartPeriod: 40e9 },
    ],
    ['a health check in words', 'healthcheck: { test: [CMD, curl] }', `${SPEC}Healthcheck`, { Test: ['CMD', 'curl'] }],
    ['no health check', 'healthcheck: { disable: true }', `${SPEC}Healthcheck`, { Test: ['NONE'] }],
    ['time to stop', 'stop_grace_period: 1m', `${SPEC}StopGracePeriod`, 60e9],
    [
      'limits of files',
      'ulimits: { nproc: 5, nofile: { soft: 1, hard: 2 } }',
      `${SPEC}Ulimits`,
      [
        { Name: 'nofile', Soft: 1, Hard: 2 },
        { Name: 'nproc', Soft: 5, Hard: 5 },
      ],
    ],
    ['hosts', 'extra_hosts: ["a:1.2.3.4"]', `${SPEC}Hosts`, ['1.2.3.4 a']],
    [
      'name servers',
      'dns: 8.8.8.8\ndns_search: [x.y]',
      `${SPEC}DNSConfig`,
      { Nameservers: ['8.8.8.8'], Search: ['x.y'] },
    ],
    [
      'capabilities, in the kernel’s names',
      'cap_add: [net_admin, CAP_KILL]\ncap_drop: [ALL]',
      `${SPEC}CapabilityAdd`,
      ['CAP_KILL', 'CAP_NET_ADMIN'],
    ],
    ['labels of the container', 'labels: [a=b]', `${SPEC}Labels.a`, 'b'],
    ['labels of the service', 'deploy: { labels: { a: b } }', 'Labels.a', 'b'],
    [
      'a secret',
      'secrets: [token]',
      `${SPEC}Secrets`,
      [{ SecretName: 's_token', File: { Name: 'token', UID: '0', GID: '0', Mode: 0o444 } }],
      'secrets: { token: { file: token } }',
    ],
    [
      'a secret in parts',
      'secrets: [{ source: token, target: t, uid: "103", gid: "4", mode: 0440 }]',
      `${SPEC}Secrets`,
      [{ SecretName: 'out', File: { Name: 't', UID: '103', GID: '4', Mode: 0o440 } }],
      'secrets: { token: { external: true, name: out } }',
    ],
    [
      'a config',
      'configs: [c]',
      `${SPEC}Configs`,
      [{ ConfigName: 's_c', File: { Name: 'c', UID: '0', GID: '0', Mode: 0o444 } }],
      'configs: { c: { file: token } }',
    ],
    ['the network of the stack', 'init: true', `${DEPLOY}Networks`, [{ Target: 's_default', Aliases: ['web'] }]],
    [
      'other networks, with names',
      'networks: { front: { aliases: [www] }, back: }',
      `${DEPLOY}Networks`,
      [
        { Target: 'far', Aliases: ['web'] },
        { Target: 's_front', Aliases: ['www', 'web'] },
      ],
      'networks: { front: , back: { external: true, name: far } }',
    ],
    ['the number of replicas', 'deploy: { replicas: 3 }', 'Mode', { Replicated: { Replicas: 3 } }],
    ['the global mode', 'deploy: { mode: global }', 'Mode', { Global: {} }],
    [
      'a job',
      'deploy: { mode: replicated-job, replicas: 2 }',
      'Mode',
      { ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 2 } },
    ],
    ['names instead of an address', 'deploy: { endpoint_mode: dnsrr }', 'EndpointSpec.Mode', 'dnsrr'],
    [
      'limits',
      'deploy: { resources: { limits: { cpus: "0.5", memory: 50M, pids: 9 }, reservations: { cpus: "0.25", memory: 20M } } }',
      `${DEPLOY}Resources`,
      {
        Limits: { NanoCPUs: 5e8, MemoryBytes: 52_428_800, Pids: 9 },
        Reservations: { NanoCPUs: 2.5e8, MemoryBytes: 20_971_520 },
      },
    ],
    [
      'limits of a plain file',
      'mem_limit: 50m\nmem_reservation: 20m\ncpus: 0.5\npids_limit: 9',
      `${DEPLOY}Resources`,
      { Limits: { NanoCPUs: 5e8, MemoryBytes: 52_428_800, Pids: 9 }, Reservations: { MemoryBytes: 20_971_520 } },
    ],
    [
      'limits of both kinds',
      'mem_limit: 50m\ncpus: 0.5\ndeploy: { resources: { limits: { memory: 20m } } }',
      `${DEPLOY}Resources`,
      { Limits: { NanoCPUs: 5e8, MemoryBytes: 20_971_520 } },
    ],
    ['how many, in a plain file', 'scale: 2', 'Mode', { Replicated: { Replicas: 2 } }],
    [
      'memory as a disk, in short',
      'tmpfs: ["/run:size=64m,mode=1777,noexec", /tmp]',
      `${SPEC}Mounts`,
      [
        { Type: 'tmpfs', Target: '/run', TmpfsOptions: { SizeBytes: 67_108_864, Mode: 0o1777, Options: [['noexec']] } },
        { Type: 'tmpfs', Target: '/tmp' },
      ],
    ],
    [
      'a file’s permissions in quotes',
      'configs: [{ source: c, mode: "0440" }]',
      `${SPEC}Configs.0.File.Mode`,
      0o440,
      'configs: { c: { external: true } }',
    ],
    [
      'restarts',
      'deploy: { restart_policy: { condition: on-failure, delay: 5s, max_attempts: 3, window: 120s } }',
      `${DEPLOY}RestartPolicy`,
      { Condition: 'on-failure', Delay: 5e9, MaxAttempts: 3, Window: 120e9 },
    ],
    [
      'restarts of a plain file',
      'restart: on-failure:4',
      `${DEPLOY}RestartPolicy`,
      { Condition: 'on-failure', MaxAttempts: 4 },
    ],
    [
      'placement',
      'deploy: { placement: { constraints: [node.role == manager], preferences: [{ spread: node.labels.z }], max_replicas_per_node: 2 } }',
      `${DEPLOY}Placement`,
      {
        Constraints: ['node.role == manager'],
        Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.z' } }],
        MaxReplicas: 2,
      },
    ],
    [
      'updates',
      'deploy: { update_config: { parallelism: 2, delay: 10s, order: start-first, failure_action: rollback, monitor: 5s, max_failure_ratio: 0.2 } }',
      'UpdateConfig',
      {
        Parallelism: 2,
        Delay: 10e9,
        FailureAction: 'rollback',
        Monitor: 5e9,
        MaxFailureRatio: 0.2,
        Order: 'start-first',
      },
    ],
    [
      'logs',
      'logging: { driver: json-file, options: { max-size: 1m } }',
      `${DEPLOY}LogDriver`,
      { Name: 'json-file', Options: { 'max-size': '1m' } },
    ],
  ]
  for (const [what, lines, path, expected, rest] of CASES)
    test(what, () => assert.deepEqual(at(service(lines, rest), path), expected))
})

test('Compose files may use anchors, merge keys and extension fields', () => {
  const { services } = stack(
    'x-base: &base\n  image: demo:${TAG}\n  environment: { A: "1" }\nservices:\n  one: { <<: *base }\n  two: { <<: *base, environment: { B: "2" } }\n',
  )
  assert.deepEqual(
    services.map((each) => [
      each['Name'],
      at(each, 'TaskTemplate.ContainerSpec.Image'),
      at(each, 'TaskTemplate.ContainerSpec.Env'),
    ]),
    [
      ['s_one', 'demo:1.2', ['A=1']],
      ['s_two', 'demo:1.2', ['B=2']],
    ],
  )
})

test('networks: only those that are used, as they are requested', () => {
  const { networks } = stack(
    'services: { a: { image: x, networks: [n] } }\nnetworks:\n  n: { driver: overlay, attachable: true, driver_opts: { k: v }, labels: [a=b], ipam: { config: [{ subnet: 10.9.0.0/24 }] } }\n  unused:\n',
  )
  assert.deepEqual(
    networks.map(({ name }) => name),
    ['s_n'],
  )
  const [network] = networks
  assert.equal(at(network?.request, 'Attachable'), true)
  assert.equal(at(network?.request, 'IPAM.Config.0.Subnet'), '10.9.0.0/24')
  assert.equal(at(network?.request, 'Labels.a'), 'b')
})

test('secrets have the data of their file, relative to the compose file', () => {
  const { secrets } = stack('services: { a: { image: x } }\nsecrets: { token: { file: ./token } }\n')
  assert.deepEqual(
    secrets.map(({ name, data }) => [name, data]),
    [['s_token', Buffer.from('hush').toString('base64')]],
  )
})

describe('a second file overrides the first', () => {
  const CASES: readonly (readonly [
    what: string,
    base: Record<string, unknown>,
    over: Record<string, unknown>,
    expected: Record<string, unknown>,
  ])[] = [
    ['a value is replaced', { image: 'a' }, { image: 'b' }, { image: 'b' }],
    ['a command as a whole', { command: ['a', 'b'] }, { command: ['c'] }, { command: ['c'] }],
    [
      'variables one by one, whatever their form',
      { environment: ['A=1', 'B=1'] },
      { environment: { B: '2' } },
      { environment: { A: '1', B: '2' } },
    ],
    ['ports are added', { ports: ['80:80'] }, { ports: ['81:81', '80:80'] }, { ports: ['80:80', '81:81'] }],
    [
      'volumes by where they are mounted',
      { volumes: ['a:/x', 'b:/y'] },
      { volumes: ['c:/x'] },
      { volumes: ['c:/x', 'b:/y'] },
    ],
    [
      'maps in depth',
      { deploy: { replicas: 1, mode: 'replicated' } },
      { deploy: { replicas: 2 } },
      { deploy: { replicas: 2, mode: 'replicated' } },
    ],
    [
      "the second file's value joins the first one's, even if it is a single value",
      { env_file: 'a.env' },
      { env_file: ['b.env', 'a.env'] },
      { env_file: ['a.env', 'b.env'] },
    ],
    [
      'options of a log driver with its own alone',
      { logging: { driver: 'json-file', options: { a: '1' } } },
      { logging: { options: { b: '2' } } },
      { logging: { driver: 'json-file', options: { a: '1', b: '2' } } },
    ],
    [
      'another log driver as a whole',
      { logging: { driver: 'json-file', options: { a: '1' } } },
      { logging: { driver: 'local' } },
      { logging: { driver: 'local' } },
    ],
    ['nothing takes nothing away', { image: 'a' }, { image: null }, { image: 'a' }],
    ["null returns to the image's command", { command: 'a' }, { command: null }, { command: null }],
  ]
  for (const [what, base, over, expected] of CASES) test(what, () => assert.deepEqual(mergeTrees(base, over), expected))
})

describe('an error is reported with its file, its place and what is allowed', () => {
  const CASES: Readonly<Record<string, readonly [text: string, message: RegExp]>> = {
    'an unknown key': [
      'services: { web: { image: x, nosuch: 1 } }',
      /f[\d.]+\.yml:1: services\.web Additional property nosuch is not allowed \(allowed: image, command/,
    ],
    'an unknown key in depth': [
      'services: { web: { image: x, deploy: { resources: { limits: { cpu: 1 } } } } }',
      /services\.web\.deploy\.resources\.limits Additional property cpu is not allowed \(allowed: cpus, memory/,
    ],
    'an unknown key of a network': [
      'services: { web: { image: x } }\nnetworks: { back: { intern: true } }',
      /networks\.back Additional property intern is not allowed/,
    ],
    'an unknown key of a volume': [
      'services: { web: { image: x } }\nvolumes: { data: { extern: true } }',
      /volumes\.data Additional property extern is not allowed/,
    ],
    "an unknown key of a service's network": [
      'services: { web: { image: x, networks: { default: { alias: [www] } } } }',
      /services\.web\.networks\.default Additional property alias is not allowed/,
    ],
    'a line further down': [
      'services:\n  web:\n    image: x\n    deploy:\n      replicas: 2\n      nosuch: 1\n',
      /\.yml:6: services\.web\.deploy Additional property nosuch/,
    ],
    'an entry of a list': [
      'services:\n  web:\n    image: x\n    ports:\n      - 80\n      - {target: [x]}\n',
      /\.yml:6: services\.web\.ports\[1\]\.target must be a number/,
    ],
    'a duration without a unit': [
      'services: { web: { image: x, healthcheck: { interval: 5 } } }',
      /services\.web\.healthcheck\.interval must be a duration with a unit, such as 10s/,
    ],
    'a port that is none': [
      'services: { web: { image: x, ports: [abc] } }',
      /services\.web\.ports: "abc" is not valid: use a value such as 8080:80/,
    ],
    'a line of what an anchor brings': [
      'x-a: &a\n  nosuch: 1\nservices:\n  web:\n    <<: *a\n    image: x\n',
      /\.yml:4: services\.web Additional property nosuch/,
    ],
    'a variable': ['services:\n  web:\n    image: x${\n', /services\.web\.image \(.*\.yml:3\)/],
    'a dependency on nobody': [
      'services: { web: { image: x, depends_on: [db] } }',
      /service "web" depends on undefined service "db": invalid compose project/,
    ],
    'a dependency on what a profile hides': [
      'services: { web: { image: x, depends_on: [db] }, db: { image: x, profiles: [dev] } }',
      /service "web" depends on "db", which is only in the profiles dev/,
    ],
    'a condition that is none': [
      'services: { web: { image: x, depends_on: { db: { condition: ready } } }, db: { image: x } }',
      /services\.web\.depends_on\.db\.condition must be one of service_started, service_healthy/,
    ],
    'a list for a map': ['services: [web]', /services must be a map/],
    'text for a number': [
      'services: { web: { image: x, deploy: { replicas: many } } }',
      /services\.web\.deploy\.replicas must be a number/,
    ],
    'a map for a list': ['services: { web: { image: x, ports: { a: b } } }', /services\.web\.ports must be a list/],
    'no YAML': ['services: [', /f[\d.]+\.yml:1: Flow sequence/],
    'no map at all': ['- a', /top-level object must be a mapping/],
    'no image': ['services: { web: { user: me } }', /services\.web needs image or build/],
    'a network that nobody declares': [
      'services: { web: { image: x, networks: [n] } }',
      /service "web" refers to undefined network n/,
    ],
    'a volume that nobody declares': [
      'services: { web: { image: x, volumes: ["v:/v"] } }',
      /services\.web\.volumes\[0\]: undefined volume "v"/,
    ],
    'a secret that nobody declares': [
      'services: { web: { image: x, secrets: [t] } }',
      /services\.web: undefined secret "t"/,
    ],
    'a count of devices': [
      'services: { web: { image: x, deploy: { resources: { reservations: { devices: [{ count: many }] } } } } }',
      /services\.web: the count of devices must be a number or "all", not "many"/,
    ],
    'a published port that is none': [
      'services: { web: { image: x, ports: [{ target: 80, published: http }] } }',
      /services\.web\.ports: published must be a port or a range, not "http"/,
    ],
    'permissions that are none': [
      'services: { web: { image: x, secrets: [{ source: t, mode: rw }] } }\nsecrets: { t: { external: true } }',
      /services\.web\.secrets\[0\]\.mode must be octal permissions such as 0440/,
    ],
    'options of another type of volume': [
      'services: { web: { image: x, volumes: [{ type: bind, source: /a, target: /b, tmpfs: { size: 1 } }] } }',
      /services\.web\.volumes\[0\]: tmpfs options are incompatible with type bind/,
    ],
    'a policy of restarts that is none': [
      'services: { web: { image: x, restart: sometimes } }',
      /services\.web\.restart must be no, always, unless-stopped, on-failure or on-failure:TIMES/,
    ],
    'a bad duration': [
      'services: { web: { image: x, stop_grace_period: soon } }',
      /services\.web\.stop_grace_period is not valid: use a value such as/,
    ],
    'a bad size': [
      'services: { web: { image: x, deploy: { resources: { limits: { memory: lots } } } } }',
      /services\.web\.deploy\.resources\.limits\.memory is not valid/,
    ],
    'a mode that is none': [
      'services: { web: { image: x, deploy: { mode: nosuch } } }',
      /services\.web\.deploy\.mode: unknown mode: nosuch \(replicated, global/,
    ],
    'replicas of one everywhere': [
      'services: { web: { image: x, deploy: { mode: global, replicas: 2 } } }',
      /services\.web\.deploy\.replicas can only be used with replicated/,
    ],
    'a secret without its file': [
      'services: { web: { image: x } }\nsecrets: { t: { file: ./nosuch } }',
      /nosuch: no such file or directory/,
    ],
  }
  for (const [what, [text, message]] of Object.entries(CASES))
    test(what, () => assert.throws(() => stack(text), message))
  test('a Compose file that does not exist is named in the error', () =>
    assert.throws(
      () => loadComposeFiles(['/nonexistent'], { directory: currentDirectory(), environment: {} }),
      /open \/nonexistent: no such file or directory/,
    ))
})

test('a file mode without its leading 0 gets a warning, and an octal one does not', () => {
  const warnings = (mode: string): readonly string[] =>
    stack(`services: { web: { image: x, secrets: [{ source: t, mode: ${mode} }] } }\nsecrets: { t: { file: token } }`)
      .warnings
  assert.deepEqual(warnings('400'), [
    'service web: mode: 400 is a decimal number, and gives the permissions 0620: write 0400',
  ])
  for (const mode of ['0400', '0644', '0755', '"400"']) assert.deepEqual(warnings(mode), [], mode)
})

test('a template in a network alias gets a warning', () => {
  const { warnings } = stack(
    'services: { web: { image: x, networks: { default: { aliases: ["w{{.Task.Slot}}", w] } } } }',
  )
  assert.match(warnings.join('\n'), /^service web: the alias w\{\{.Task.Slot\}\} is not a template: .*hostname.*$/)
})

describe('extends and include', () => {
  const names = ({ services }: Stack): readonly unknown[] => services.map((each) => each['Name'])

  test('an extended service resolves paths relative to its own file', () => {
    const place = beside({
      'stack.yml':
        'services:\n  web:\n    extends: { file: base/base.yml, service: app }\n    environment: { B: "2" }\n    command: [run]\n',
      'base/base.yml':
        'services:\n  root: { image: "demo:${TAG}", env_file: vars.env, volumes: ["./data:/data", "kept:/kept"] }\n  app:\n    extends: root\n    environment: { A: "1", B: "1" }\n    command: [idle]\nvolumes: { kept: }\n',
      'base/vars.env': 'FROM_BASE=1\n',
      'over.yml': 'volumes: { kept: { external: true } }\n',
    })
    const [web] = loaded(place, 'stack.yml', 'over.yml').services
    assert.deepEqual(at(web, 'TaskTemplate.ContainerSpec.Env'), ['A=1', 'B=2', 'FROM_BASE=1'])
    assert.equal(at(web, 'TaskTemplate.ContainerSpec.Image'), 'demo:1.2')
    assert.deepEqual(at(web, 'TaskTemplate.ContainerSpec.Args'), ['run'])
    assert.deepEqual(
      [at(web, 'TaskTemplate.ContainerSpec.Mounts.0.Source'), at(web, 'TaskTemplate.ContainerSpec.Mounts.1.Source')],
      [join(place, 'base/data'), 'kept'],
    )
  })

  test('included files have their own variables and paths', () => {
    const place = beside({
      'stack.yml':
        'include:\n  - db/db.yml\n  - { path: more.yml, env_file: more.env }\nservices: { web: { image: x, depends_on: [db] } }\n',
      'db/db.yml':
        'services: { db: { image: x, volumes: ["./data:/data"], configs: [c] } }\nconfigs: { c: { file: ./c.txt } }\n',
      'db/c.txt': 'hello',
      'more.yml': 'services: { more: { image: "m:${MORE}", command: "${TAG}" } }\n',
      'more.env': 'MORE=7\nTAG=not this one\n',
    })
    const found = loaded(place, 'stack.yml')
    assert.deepEqual(names(found), ['s_db', 's_more', 's_web'])
    assert.equal(at(found.services[0], 'TaskTemplate.ContainerSpec.Mounts.0.Source'), join(place, 'db/data'))
    assert.equal(at(found.services[1], 'TaskTemplate.ContainerSpec.Image'), 'm:7')
    assert.deepEqual(at(found.services[1], 'TaskTemplate.ContainerSpec.Args'), ['1.2'])
    assert.equal(Buffer.from(found.configs[0]?.data ?? '', 'base64').toString(), 'hello')
  })

  test('extends and include refuse a cycle and a missing service', () => {
    const circle = beside({ 'stack.yml': 'include: [a.yml]\n', 'a.yml': 'include: [stack.yml]\n' })
    assert.throws(() => loaded(circle, 'stack.yml'), /include cycle detected/)
    const self = beside({ 'stack.yml': 'services: { a: { extends: b }, b: { extends: a } }\n' })
    assert.throws(() => loaded(self, 'stack.yml'), /services\.[ab]: circular reference in extends/)
    assert.throws(
      () => loaded(beside({ 'stack.yml': 'services: { a: { extends: { service: nosuch } } }\n' }), 'stack.yml'),
      /services\.a\.extends: service "nosuch" not found/,
    )
  })

  test('!reset takes away what an earlier file says, !override replaces it whole', () => {
    const place = beside({
      'stack.yml':
        'services:\n  web: { image: x, ports: ["80:80"], environment: { A: "1" }, command: [a], user: me }\n',
      'over.yml': 'services:\n  web:\n    ports: !override ["81:81"]\n    environment: !reset null\n    user: !reset\n',
    })
    const [web] = loaded(place, 'stack.yml', 'over.yml').services
    assert.deepEqual(at(web, 'EndpointSpec.Ports'), [
      { Protocol: 'tcp', TargetPort: 81, PublishedPort: 81, PublishMode: 'ingress' },
    ])
    assert.equal(at(web, 'TaskTemplate.ContainerSpec.Env'), undefined)
    assert.equal(at(web, 'TaskTemplate.ContainerSpec.User'), undefined)
    assert.deepEqual(at(web, 'TaskTemplate.ContainerSpec.Args'), ['a'])
  })

  for (const [title, web, expected] of [
    ['!reset works through an alias', '*closed', []],
    ['!reset works through a merge key', '{ <<: [*closed, *moved] }', []],
    ['!override works through a merge key', '{ <<: [*moved, *closed] }', [81]],
    ['a key of the service itself replaces a merged !reset', '{ <<: *closed, ports: ["82:82"] }', [80, 82]],
  ] as const) {
    test(title, () => {
      const anchors = 'x-closed: &closed { ports: !reset [] }\nx-moved: &moved { ports: !override ["81:81"] }'
      const place = beside({
        'stack.yml': 'services:\n  web: { image: x, ports: ["80:80"] }\n',
        'over.yml': `${anchors}\nservices:\n  web: ${web}\n`,
      })
      assert.deepEqual(publishedPorts(place), expected)
    })
  }

  test('an alias inside its own anchor is refused', () => {
    const place = beside({ 'stack.yml': 'services:\n  web: &web { image: x, labels: *web }\n' })
    assert.throws(() => loaded(place, 'stack.yml'), /stack\.yml:2: the alias \*web is inside its own anchor/)
  })

  for (const web of ['*base', '{ <<: *base }']) {
    test(`an alias to the anchor of another file is refused with its line: ${web}`, () => {
      const place = beside({
        'stack.yml': 'services:\n  web: &base { image: x }\n',
        'over.yml': `services:\n  web: ${web}\n`,
      })
      assert.throws(
        () => publishedPorts(place),
        /over\.yml:2: the alias \*base needs an anchor &base earlier in the same/,
      )
    })
  }

  function publishedPorts(place: ReturnType<typeof beside>): readonly (number | undefined)[] | undefined {
    const [web] = loaded(place, 'stack.yml', 'over.yml').services
    const found = at(web, 'EndpointSpec.Ports') as readonly { PublishedPort?: number }[] | undefined
    return found?.map(({ PublishedPort }) => PublishedPort)
  }

  for (const [title, ports, expected] of [
    ['!reset on a list item drops only that item', '[!reset "81:81", "82:82"]', [80, 82]],
    ['!reset inside a list item drops only that key', '[{ target: 81, published: !reset 81 }]', [undefined, 80]],
    ['!override on a list item does not replace the list', '[!override "81:81"]', [80, 81]],
  ] as const) {
    test(title, () => {
      const place = beside({
        'stack.yml': 'services:\n  web: { image: x, ports: ["80:80"] }\n',
        'over.yml': `services:\n  web: { ports: ${ports} }\n`,
      })
      assert.deepEqual(publishedPorts(place), expected)
    })
  }

  test('an optional env file may be missing', () => {
    assert.equal(
      at(service('env_file: [{ path: nosuch.env, required: false }]'), 'TaskTemplate.ContainerSpec.Env'),
      undefined,
    )
    assert.throws(() => service('env_file: [{ path: nosuch.env }]'), /nosuch\.env: no such file or directory/)
  })

  test('services with profiles are included only on request', () => {
    const file = written('services: { web: { image: x }, debug: { image: x, profiles: [dev, test] } }')
    const chosen = (profiles: string): readonly unknown[] =>
      names(
        toStack(
          loadComposeFiles([file], { directory: currentDirectory(), environment: { COMPOSE_PROFILES: profiles } }),
          {
            namespace: 's',
          },
        ),
      )
    assert.deepEqual(names(stack('services: { web: { image: x }, debug: { image: x, profiles: [dev] } }')), ['s_web'])
    assert.deepEqual(chosen('other'), ['s_web'])
    assert.deepEqual(chosen('other,test'), ['s_debug', 's_web'])
    assert.deepEqual(chosen('*'), ['s_debug', 's_web'])
  })
})

test('a boolean can come from a variable', () => {
  const { networks, services } = stack(`
services:
  web: { image: x, networks: [closed, shared], healthcheck: { disable: "\${UNSET:-true}" } }
networks:
  closed: { internal: "\${UNSET:-true}", attachable: "\${UNSET:-false}" }
  shared: { external: "\${UNSET:-true}" }
`)
  const [closed, shared] = networks
  assert.deepEqual([at(closed, 'request.Internal'), at(closed, 'request.Attachable')], [true, undefined])
  assert.equal(shared?.external, true)
  assert.deepEqual(at(services[0], 'TaskTemplate.ContainerSpec.Healthcheck'), { Test: ['NONE'] })
})

test('devices can be written in the short and in the long syntax', () => {
  const spec = service('devices: ["/dev/full:/dev/a:r", { source: /dev/zero, permissions: rw }]')
  assert.deepEqual(at(spec, 'TaskTemplate.ContainerSpec.Devices'), [
    { PathOnHost: '/dev/full', PathInContainer: '/dev/a', CgroupPermissions: 'r' },
    { PathOnHost: '/dev/zero', PathInContainer: '/dev/zero', CgroupPermissions: 'rw' },
  ])
})

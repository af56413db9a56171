/**
 * An invalid spec is refused immediately, with the name of the field and docker's exit status. No service is created.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { DOCKER_20_10, TestCluster, runCommand, type TestHost } from '../kit/cluster.ts'

const IMAGE = 'bad:1'

let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2bad', prefix: '198.18.81', hosts: ['m1'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  await m1.docker('service', 'create', '--detach', '--name', 'taken', '--publish', '8080:80', '--replicas', '0', IMAGE)
  await m1.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'hostport',
    '--publish',
    'mode=host,published=8090,target=80',
    '--replicas',
    '0',
    IMAGE,
  )
  await m1.docker('network', 'create', 'bridged')
})
after(async () => cluster[Symbol.asyncDispose]())

/** Each row has the arguments of `service create` before the image, and the expected error. */
const CREATIONS: readonly [string, readonly string[], RegExp][] = [
  [
    'an unknown constraint key',
    ['--name', 'bad', '--constraint', 'nodelabels.disk==ssd'],
    /unknown constraint key 'nodelabels\.disk'/,
  ],
  ['a billion replicas', ['--name', 'bad', '--replicas', '1000000000'], /too many replicas.*the limit is 100,000/],
  ['a duration of years', ['--name', 'bad', '--stop-grace-period', '99999h'], /StopGracePeriod is too large/],
  ['a constraint without comparison', ['--name', 'bad', '--constraint', 'node.labels.disk=ssd'], /constraint/],
  ['a role that no node has', ['--name', 'bad', '--constraint', 'node.role==master'], /must be manager or worker/],
  ['a constraint with a bad address', ['--name', 'bad', '--constraint', 'node.ip==300.1.2.3'], /node\.ip/],
  [
    'a port twice in one service',
    ['--name', 'bad', '--publish', '81:80', '--publish', '81:90'],
    /EndpointSpec: duplicate published ports provided/,
  ],
  [
    'a port of another service',
    ['--name', 'bad', '--publish', '8080:80'],
    /port '8080' is already in use by service 'taken'/,
  ],
  ['ingress ports with dnsrr', ['--name', 'bad', '--endpoint-mode', 'dnsrr', '--publish', '82:80'], /dnsrr/],
  ['a missing secret', ['--name', 'bad', '--secret', 'nope'], /secret not found: nope/],
  ['a missing config', ['--name', 'bad', '--config', 'nope'], /config not found: nope/],
  [
    'too little memory',
    ['--name', 'bad', '--limit-memory', '1m'],
    /invalid memory value 1048576: Must be at least 4MiB/,
  ],
  [
    'too little reserved memory',
    ['--name', 'bad', '--reserve-memory', '1m'],
    /invalid memory value 1048576: Must be at least 4MiB/,
  ],
  [
    'more memory reserved than allowed',
    ['--name', 'bad', '--reserve-memory', '8m', '--limit-memory', '6m'],
    /invalid memory reservation 8388608: Must not be more than the limit 6291456/,
  ],
  ['an unknown capability', ['--name', 'bad', '--cap-add', 'FLY'], /unknown capability: "(CAP_)?FLY"/],
  [
    'an unknown log driver',
    ['--name', 'bad', '--log-driver', 'papyrus'],
    /no log driver named 'papyrus' is registered/,
  ],
  [
    'an unknown log option',
    ['--name', 'bad', '--log-driver', 'json-file', '--log-opt', 'ink=blue'],
    /unknown log opt 'ink' for json-file log driver/,
  ],
  ['too little CPU', ['--name', 'bad', '--limit-cpu', '0.0001'], /invalid cpu value/],
  ['a name that is no DNS label', ['--name', 'bad_name-'], /name must be valid as a DNS name component/],
  ['a name of 64 characters', ['--name', 'a'.repeat(64)], /name must be 63 characters or fewer/],
  ['a name that is taken', ['--name', 'taken'], /name conflicts with an existing object/],
  ['an unknown network', ['--name', 'bad', '--network', 'nope'], /network nope not found/],
  ["a node's own network", ['--name', 'bad', '--network', 'bridged'], /bridged/],
  ['the ingress network', ['--name', 'bad', '--network', 'ingress'], /ingress/],
  ['a negative restart delay', ['--name', 'bad', '--restart-delay', '-1s'], /restart-delay|Delay|negative/i],
  [
    'two mounts at one place',
    ['--name', 'bad', '--mount', 'type=tmpfs,target=/x', '--mount', 'type=tmpfs,target=/x'],
    /duplicate mount point: \/x|Duplicate mount point/i,
  ],
  ['a relative mount target', ['--name', 'bad', '--mount', 'type=volume,source=v,target=x'], /mount|target/i],
  ['an unknown mode', ['--name', 'bad', '--mode', 'sometimes'], /sometimes/],
]

for (const [what, args, words] of CREATIONS) {
  test(`service create refuses ${what}`, async () => {
    const { status, stderr } = await m1.tryDocker('service', 'create', '--detach', ...args, IMAGE)
    assert.match(stderr, words)
    assert.equal(status, 1)
  })
}

test('refused requests leave no objects behind', async () => {
  assert.deepEqual((await m1.docker('service', 'ls', '--format', '{{.Name}}')).split('\n').sort(), [
    'hostport',
    'taken',
  ])
})

test('docker 20.10 gets the same message and status', async () => {
  const { status, stderr } = await runCommand(
    DOCKER_20_10,
    [
      '-H',
      `unix://${m1.socket}`,
      'service',
      'create',
      '--detach',
      '--name',
      'bad',
      '--constraint',
      'nodelabels.disk==ssd',
      IMAGE,
    ],
    { env: { DOCKER_CONFIG: '/nonexistent' } },
  )
  assert.match(stderr, /unknown constraint key 'nodelabels\.disk'/)
  assert.equal(status, 1)
})

const UPDATES: readonly [string, readonly string[], RegExp][] = [
  [
    'a port of another service',
    ['service', 'update', '--detach', '--publish-add', '8080:80', 'hostport'],
    /port '8080' is already in use by service 'taken'/,
  ],
  [
    'an unknown constraint key',
    ['service', 'update', '--detach', '--constraint-add', 'disk==ssd', 'taken'],
    /unknown constraint key 'disk'/,
  ],
  [
    'a rollback without a previous version',
    ['service', 'rollback', '--detach', 'taken'],
    /does not have a previous spec/,
  ],
  ['scale of a service that is not there', ['service', 'scale', '--detach', 'nope=3'], /service nope not found/],
  ['an unknown service', ['service', 'update', '--detach', '--replicas', '2', 'nope'], /service nope not found/],
]
for (const [what, args, words] of UPDATES) {
  test(`an update refuses ${what}`, async () => {
    const { status, stderr } = await m1.tryDocker(...args)
    assert.match(stderr, words)
    assert.equal(status, 1)
  })
}

test('a stale version is refused as out of sequence', async () => {
  const { body } = await m1.api('GET', '/services/taken')
  const service = body as { readonly ID: string; readonly Version: { readonly Index: number }; readonly Spec: object }
  await m1.docker('service', 'update', '--detach', '--label-add', 'x=1', 'taken')
  const refused = await m1.api('POST', `/services/${service.ID}/update?version=${service.Version.Index}`, service.Spec)
  assert.equal(refused.status, 500)
  assert.match((refused.body as { readonly message: string }).message, /update out of sequence/)
})

test('the error of a spec names its field', async () => {
  const { status, body } = await m1.api('POST', '/services/create', {
    Name: 'bad',
    TaskTemplate: { ContainerSpec: { Image: IMAGE, Env: 'A=b' } },
  })
  assert.equal(status, 400)
  assert.match((body as { readonly message: string }).message, /TaskTemplate\.ContainerSpec\.Env/)
})

const OTHERS: readonly [string, readonly string[], RegExp][] = [
  [
    'an overlay with a bad subnet',
    ['network', 'create', '--driver', 'overlay', '--subnet', '10.0.0.0/33', 'n1'],
    /subnet|CIDR|10\.0\.0\.0\/33/i,
  ],
  [
    'an overlay that overlaps the ingress network',
    ['network', 'create', '--driver', 'overlay', '--subnet', '10.72.0.0/16', 'n1'],
    /[Pp]ool overlaps/,
  ],
  ['an unknown driver', ['network', 'create', '--driver', 'nope', 'n1'], /could not find plugin nope|nope/],
  ['a secret in use', ['secret', 'rm', 'used'], /used/],
  ['a config with a bad name', ['config', 'create', 'bad name', '/etc/hostname'], /name/],
  ['availability that is none', ['node', 'update', '--availability', 'gone', 'm1'], /gone/],
  ['demoting the last manager', ['node', 'demote', 'm1'], /last manager/],
  ['removing a manager', ['node', 'rm', 'm1'], /must be demoted to worker before removal/],
  ['an unknown node', ['node', 'inspect', 'nope'], /nope/],
]
for (const [what, args, words] of OTHERS) {
  test(`the Engine API refuses ${what}`, async () => {
    if (what === 'a secret in use') {
      await m1.docker('secret', 'create', 'used', '/etc/hostname')
      await m1.docker('service', 'create', '--detach', '--name', 'user', '--replicas', '0', '--secret', 'used', IMAGE)
    }
    const { status, stderr } = await m1.tryDocker(...args)
    assert.match(stderr, words)
    assert.equal(status, 1)
  })
}

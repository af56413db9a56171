/** A hostile deployer of the stack `shop` tries to become root on the node, or to reach the stack `bank`. */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { mkdirSync, readFileSync, symlinkSync } from 'node:fs'
import { request } from 'node:https'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import { gzipSync } from 'node:zlib'
import type { Field } from '../../src/shared/api-types/field.ts'
import { SERVICE_FIELDS } from '../../src/shared/service-spec/service.ts'
import { htpasswd } from '../integration/runtime/images-fixture.ts'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { rawTar } from '../kit/raw-tar.ts'
import { TestUsers, type ApiResponse, type UserClient } from '../kit/users.ts'

const STACK = 'com.docker.stack.namespace'
const REGISTRY = '127.0.0.1:5001'
const TELLER = 'teller:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M='
const SECRETS = /bank-password|bank-env|SWMTKN|teller:/

let cluster: TestCluster
let host: TestHost
let users: TestUsers
let mallory: UserClient
let granted: string
const bank = { service: '', task: '', container: '', network: '', secret: '', config: '', digest: '' }

const admin = (script: string): Promise<string> => users.run('local', script)
const RUN = '--detach --no-resolve-image --stop-grace-period 1s'

before(async () => {
  cluster = await TestCluster.start({ name: 'esdep', hosts: ['m1'] })
  host = cluster.host('m1')
  users = new TestUsers(cluster, host)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  granted = join(users.directory, 'granted')
  mkdirSync(granted)
  symlinkSync('/', join(granted, 'link'))
  await admin(`essaim api enable; essaim http enable
    echo bank-password | docker secret create -l ${STACK}=bank bank_password -
    echo '${TELLER}' | docker secret create -l ${STACK}=bank bank_users -
    echo bank-password | docker config create -l ${STACK}=bank bank_config -
    docker network create -d overlay --label ${STACK}=bank bank_default; docker network create -d overlay shared
    docker network create -d overlay spare
    docker commit --change 'ENV OWNER=bank' $(docker create demo:1) private:1
    docker service create ${RUN} --name bank_db -l ${STACK}=bank --container-label ${STACK}=bank -e KEY=bank-env \
      --secret bank_password --network bank_default --network name=shared,alias=db \
      --mount src=bank_data,dst=/data,volume-label=${STACK}=bank \
      -l 'traefik.http.routers.bank.rule=Host(\`bank.example.org\`)' -l traefik.http.routers.bank.middlewares=gate \
      -l 'traefik.http.middlewares.gate.basicauth.users=${TELLER}' \
      -l traefik.http.services.vault.loadbalancer.server.port=80 private:1`)
  const grants = `--domain '*.example.org' --port 9000-9010 --network shared --network spare --host-folder ${granted} --image demo`
  await users.add('mallory', '--role deployer --stack shop --limit-images 64M', `${grants} --limit-tasks 20`)
  mallory = users.client('mallory')
  await mallory.ok('POST /networks/create', { Name: 'shop_default', Driver: 'overlay' })
  bank.container = await eventually('the bank', async () => (await host.docker('ps', '-q', '--no-trunc')) || undefined)
  const ids = await admin(`docker inspect -f {{.ID}} bank_db bank_default bank_password; docker service ps -q bank_db
    docker config inspect -f {{.ID}} bank_config`)
  ;[bank.service = '', bank.network = '', bank.secret = '', bank.task = '', bank.config = ''] = ids.split('\n')
  const { body } = await host.api('GET', '/distribution/private:1/json')
  bank.digest = (body as { Descriptor: { digest: string } }).Descriptor.digest
})
afterEach(() => host.api('DELETE', '/services/shop_try'))
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

type Json = Record<string, unknown>
const isObject = (value: unknown): value is Json => typeof value === 'object' && value !== null && !Array.isArray(value)
const merge = (base: unknown, more: unknown): unknown =>
  isObject(base) && isObject(more)
    ? { ...base, ...Object.fromEntries(Object.entries(more).map(([key, value]) => [key, merge(base[key], value)])) }
    : more

const PLAIN = {
  Name: 'shop_try',
  Mode: { Replicated: { Replicas: 0 } },
  TaskTemplate: { ContainerSpec: { Image: 'demo:1', StopGracePeriod: 1e9 }, Networks: [{ Target: 'shop_default' }] },
}
const container = (ContainerSpec: Json): Json => ({ TaskTemplate: { ContainerSpec } })
const mount = (fields: Json): Json => container({ Mounts: [{ Target: '/mnt', ...fields }] })
const volume = (Source: string, VolumeOptions?: Json): Json => mount({ Type: 'volume', Source, VolumeOptions })
const rule = (text: string, more: Json = {}): Json => ({
  Labels: { 'traefik.http.routers.r.rule': text, 'traefik.http.services.s.loadbalancer.server.port': '80', ...more },
})

async function update(name: string, spec: unknown, query = '', version = ''): Promise<ApiResponse> {
  const { Version } = (await host.api('GET', `/services/${name}`)).body as { Version: { Index: number } }
  return await mallory.call(`POST ${version}/services/${name}/update?version=${Version.Index}${query}`, spec)
}

function assertRefused({ status, text }: ApiResponse, expected: RegExp, what: string): void {
  assert.equal(status, 403, `${what}: ${text}`)
  assert.match(text, expected, what)
}

/** Tries each change as a creation and as an update. The plain service is accepted, so only the change is refused. */
async function refuses(attempts: readonly (readonly [change: Json, message: RegExp])[]): Promise<void> {
  await mallory.ok('POST /services/create', { ...PLAIN, Name: 'shop_base' })
  try {
    for (const [change, message] of attempts) {
      const spec = merge(PLAIN, change) as Json
      const what = JSON.stringify(change).slice(0, 300)
      assertRefused(await mallory.call('POST /services/create', spec), message, `create ${what}`)
      if (!('Name' in change))
        assertRefused(await update('shop_base', { ...spec, Name: 'shop_base' }), message, `update ${what}`)
    }
  } finally {
    await mallory.ok('DELETE /services/shop_base')
  }
}

/** Starts a service of the deployer, and returns the status of its first task once it runs or is rejected. */
async function start(Name: string, change: Json): Promise<{ readonly State: string; readonly Err?: string }> {
  await mallory.ok('POST /services/create', merge(PLAIN, { ...change, Name, Mode: { Replicated: { Replicas: 1 } } }))
  return await eventually(`a task of ${Name}`, async () => {
    const tasks = (await mallory.ok(`GET /tasks?filters={"service":["${Name}"]}`)).json as {
      Status: { State: string }
    }[]
    return tasks.find(({ Status }) => ['running', 'rejected', 'failed'].includes(Status.State))?.Status
  })
}

test('a deployer cannot reach the host through a service, at creation or in an update', async () => {
  const device = { PathOnHost: '/dev/mem', PathInContainer: '/dev/mem', CgroupPermissions: 'rwm' }
  await refuses([
    [mount({ Type: 'bind', Source: '/etc' }), /may not mount the host directory \/etc .*only an admin-only stack/],
    [mount({ Source: '/' }), /host directory/],
    ...[`${granted}/link`, `${granted}/..`, `${granted}x`, `${granted}{{.Service.Labels.x}}`].map(
      (Source) => [mount({ Type: 'BIND', Source }), /host directory/] as const,
    ),
    [mount({ Type: 'bind', Source: granted, BindOptions: { Propagation: 'rshared' } }), /Propagation/],
    [volume('shop_root', { DriverConfig: { Options: { type: 'none', o: 'bind', device: '/' } } }), /DriverConfig/],
    [volume('', { DriverConfig: { Name: 'local', Options: { o: 'bind', device: '/' } } }), /DriverConfig/],
    [volume('shop_x', { DriverConfig: { Name: 'sshfs' } }), /DriverConfig/],
    [mount({ Type: 'tmpfs', TmpfsOptions: { Options: [['dev']] } }), /TmpfsOptions.Options/],
    [container({ privileged: true }), /Privileged/],
    [container({ Devices: [device] }), /Devices/],
    ...['SYS_ADMIN', 'ALL', 'cap_net_admin'].map(
      (name) => [container({ CapabilityAdd: [name] }), /CapabilityAdd/] as const,
    ),
    [container({ SecurityOpt: ['seccomp=unconfined'] }), /SecurityOpt/],
    [container({ Privileges: { Seccomp: { Mode: 'custom', Profile: btoa('{}') } } }), /Seccomp/],
    [container({ Privileges: { SELinuxContext: { Disable: true } } }), /SELinuxContext/],
    [container({ Sysctls: { 'kernel.shmmax': '1' } }), /Sysctls/],
    [container({ Ulimits: [{ Name: 'rtprio', Soft: 99, Hard: 99 }] }), /Ulimits/],
    [container({ PidMode: 'host' }), /PidMode/],
    [container({ IpcMode: `container:${bank.container}` }), /IpcMode/],
    [container({ OomScoreAdj: -1000 }), /OomScoreAdj/],
    [container({ DNSConfig: { Nameservers: ['127.0.0.1'] } }), /Nameservers/],
    [{ TaskTemplate: { Networks: [{ Target: 'host' }] } }, /join the network host/],
    [{ TaskTemplate: { Networks: [] }, Networks: [{ Target: 'host' }] }, /join the network host/],
    [{ TaskTemplate: { Networks: [] } }, /without a network/],
    [
      { TaskTemplate: { LogDriver: { Name: 'syslog', Options: { 'syslog-address': 'tcp://127.0.0.1:22' } } } },
      /LogDriver/,
    ],
    [{ TaskTemplate: { LogDriver: { Options: { 'syslog-address': 'tcp://127.0.0.1:22' } } } }, /LogDriver/],
  ])
})

test('a deployer cannot hide a setting in a large body or in a second spelling', async () => {
  const padded = merge(PLAIN, container({ Env: [`PAD=${'x'.repeat(1_100_000)}`], Privileged: true }))
  assert.equal((await mallory.call('POST /services/create', padded)).status, 403)
  const twice = JSON.stringify(merge(PLAIN, container({ Privileged: false, privileged: true, PRIVILEGED: false })))
  const { status } = await mallory.call('POST /services/create', twice)
  assert.ok(status === 403 || !(await admin('docker service inspect shop_try')).includes('Privileged'))
})

/** Written by hand: the fields for which the example of the field's table is refused. All others must be accepted. */
const REFUSED_FIELDS =
  /^(Name|EndpointSpec\.Ports.*)$|^TaskTemplate\.(LogDriver\..*|Networks\[\]\.(Target|DriverOpts)|Resources\.(SwapBytes|Reservations\.(GenericResources|Devices).*)|ContainerSpec\.(Image|Privileged|PidMode|IpcMode|UsernsMode|SecurityOpt|Sysctls|CapabilityAdd|Devices.*|Ulimits.*|Secrets.*|Configs.*|DNSConfig\.Nameservers|Healthcheck\.(Start)?Interval|Privileges\.(SELinux|Seccomp|AppArmor).*|Mounts\[\]\.(Source|BindOptions\.Propagation|VolumeOptions\.(DriverConfig.*|Seed\.(Copy)?Image))))$/

const VALID: Readonly<Record<string, unknown>> = {
  text: 'x',
  flag: true,
  number: 0.5,
  integer: 1,
  texts: ['x'],
  lists: [['x']],
  labels: { x: 'x' },
}
/** Values and neighbours that make a field valid, so that only the role can be the reason for a refusal. */
const EXAMPLES: readonly (readonly [RegExp, unknown])[] = [
  [/(NanoCPUs|MemoryBytes|Interval|Timeout|StartPeriod)$/, 8_000_000],
  [/Constraints$/, ['node.role==manager']],
  [/SpreadDescriptor$/, 'node.labels.x'],
  [/Strategy$/, 'spread'],
  [/Mounts\[\]\.Target$/, '/x'],
  [/CapabilityAdd$|CapabilityDrop$/, ['SYS_ADMIN']],
]
const ITEMS: Readonly<Record<string, Json>> = {
  Mounts: { Type: 'volume', Target: '/mnt' },
  Networks: { Target: 'shop_default' },
  Ports: { TargetPort: 80 },
  Ulimits: { Name: 'memlock', Soft: 1, Hard: 1 },
}

function withField({ path, kind, example }: Field): unknown {
  const value = example ?? EXAMPLES.find(([pattern]) => pattern.test(path))?.[1] ?? VALID[kind]
  const change = path.split('.').reduceRight<unknown>((inner, step) => {
    const name = step.replace('[]', '')
    return { [name]: name === step ? inner : [merge(ITEMS[name] ?? {}, inner)] }
  }, value)
  return merge(path.startsWith('Mode.') ? { ...PLAIN, Mode: {} } : PLAIN, change)
}

test('a deployer may set exactly those fields of a service that a list written by hand allows', async () => {
  const fields = SERVICE_FIELDS.filter(({ kind, refused }) => kind in VALID && refused === undefined)
  const wrong: string[] = []
  for (const field of fields) {
    const { status, text } = await mallory.call('POST /services/create', withField(field))
    if (status === 201) await mallory.ok('DELETE /services/shop_try')
    const isExpected = REFUSED_FIELDS.test(field.path) ? status === 403 || status === 400 : status === 201
    if (!isExpected) wrong.push(`${field.path}: ${status} ${text}`)
  }
  assert.ok(fields.length > 120)
  assert.deepEqual(wrong, [])
})

test('a deployer can remove a service that has lost its grant, but not change it, enter it, or return to it', async () => {
  const create = `docker service create ${RUN} --name shop_agent -l ${STACK}=shop --network shop_default`
  assert.match((await users.try('local', `${create} --cap-add SYS_ADMIN demo:1`)).stderr, /only an admin-only stack/)
  await admin(`mkdir lost; essaim stack grant shop --host-folder $PWD/lost:ro
    ${create} --mount type=bind,src=$PWD/lost,dst=/host,ro demo:1
    until docker exec shop_agent.1 true; do sleep 0.2; done
    essaim stack revoke --yes shop --host-folder $PWD/lost:ro`)
  assert.equal(await admin('docker ps --quiet --filter name=shop_agent'), '')
  await eventually('the agent', () => mallory.ok('GET /containers/shop_agent.1/json'))
  const { Spec } = (await mallory.ok('GET /services/shop_agent')).json as { Spec: Json }
  const changed = merge(Spec, container({ Command: ['sh', '-c', 'cat /host/shadow'] }))
  assertRefused(await update('shop_agent', changed), /host directory/, 'command')
  assertRefused(await mallory.call('POST /containers/shop_agent.1/exec', { Cmd: ['id'] }), /host directory/, 'exec')
  assertRefused(await mallory.call('GET /containers/shop_agent.1/archive?path=/host/shadow'), /host directory/, 'cp')
  await users.run('mallory', 'docker service scale --detach shop_agent=0')
  assert.equal((await update('shop_agent', { ...PLAIN, Name: 'shop_agent' })).status, 200)
  assertRefused(await update('shop_agent', {}, '&rollback=previous'), /host directory/, 'rollback')
  await mallory.ok('DELETE /services/shop_agent')
})

test('a deployer cannot use the secrets, configs, networks or volumes of another stack', async () => {
  const File = { Name: 'x', UID: '0', GID: '0', Mode: 0o444 }
  await users.add('neighbour', '--role deployer --stack shop_eu')
  await refuses([
    [container({ Secrets: [{ File, SecretID: bank.secret, SecretName: 'bank_password' }] }), /--secret bank_password/],
    [container({ Configs: [{ File, ConfigID: bank.config, ConfigName: 'bank_config' }] }), /--config bank_config/],
    ...['bank_default', bank.network, bank.network.slice(0, 6)].map(
      (Target) => [{ TaskTemplate: { Networks: [{ Target }] } }, new RegExp(`--network ${Target}\\W`)] as const,
    ),
    [volume('bank_data'), /--volume bank_data/],
    [{ Labels: { v: 'bank_data' }, ...volume('{{.Service.Labels.v}}') }, /use the name/],
    [volume('shop_{{/* */}}eu_data'), /use the name/],
    [volume('shop_eu_data'), /another stack/],
    [{ Name: 'shop_eu', ...volume('{{.Service.Name}}_data') }, /another stack/],
    [volume('shop_x', { Labels: { [STACK]: 'bank' } }), /another stack/],
    [{ Labels: { [STACK]: 'bank' } }, /--stack-add bank/],
    [container({ Labels: { [STACK]: 'bank' } }), /another stack/],
    [container({ Labels: { 'com.docker.swarm.task.id': bank.task } }), /set the label/],
    ...['bank_web', 'shop_eu_web', 'shop_EU_web', bank.service.slice(0, 5)].map(
      (Name) => [{ Name, Labels: { [STACK]: 'shop' } }, /use the name/] as const,
    ),
  ])
  // test/long/deployer-backups.test.ts attacks the restores of deployers.
  assertRefused(await mallory.call('POST /backups/restore-cluster', {}), /admin/, 'backup')
})

test("the prefix of a volume's name gives a deployer neither an admin's volume, nor the data of a later stack", async () => {
  // With the label of an anonymous volume, the node does not report it, and must refuse the task itself.
  await admin('docker volume create -o type=none -o o=bind -o device=/etc --label com.docker.volume.anonymous shop_etc')
  assert.match((await start('shop_thief', volume('shop_etc'))).Err ?? '', /does not belong to shop/)
  await mallory.ok('DELETE /services/shop_thief')
  assert.equal((await start('shop_trap', volume('shop_us_data'))).State, 'running')
  const { stderr } = await users.try(
    'local',
    `docker create --mount src=shop_us_data,dst=/d,volume-label=${STACK}=shop_us demo:1`,
  )
  assert.match(stderr, /does not belong to shop_us/)
})

test('nobody mounts a host directory in a delegated stack by the name of a volume', async () => {
  await admin(`docker volume create -o type=none -o o=bind -o device=/etc --label ${STACK}=shop shop_host
    docker volume create -o type=none -o o=bind -o device=/etc etc; essaim stack grant shop --volume etc`)
  for (const user of ['local', 'mallory'])
    for (const name of ['shop_host', 'etc']) {
      const create = `docker service create ${RUN} --name shop_reader -l ${STACK}=shop --network shop_default`
      const { stderr } = await users.try(user, `${create} --mount src=${name},dst=/m,readonly demo:1`)
      await eventually('a refusal by the leader or the node', async () =>
        /--volume shop_host|admin-only/.test(stderr || (await admin('docker service ps --no-trunc shop_reader'))),
      )
      await host.api('DELETE', '/services/shop_reader')
    }
})

test('the node refuses a granted directory that is a link to the system, or part of its data or code', async () => {
  const grants = `--host-folder ${granted}/link --host-folder ${host.dataRoot}/volumes --host-folder ${PRODUCT}/bin`
  await admin(`essaim stack grant shop ${grants}`)
  for (const Source of [`${granted}/link`, `${host.dataRoot}/volumes`, `${PRODUCT}/bin`]) {
    assert.match((await start('shop_thief', mount({ Type: 'bind', Source }))).Err ?? '', /amounts to root on this node/)
    await mallory.ok('DELETE /services/shop_thief')
  }
  assert.equal((await start('shop_try', mount({ Type: 'bind', Source: granted }))).State, 'running')
  await admin(`essaim stack revoke --yes shop ${grants}`)
})

test('the leader refuses a huge spec and a huge name of a deployer before it works on them', async () => {
  const mounts = (Source: string): Json =>
    container({ Mounts: Array.from({ length: 20 }, (_, at) => ({ Type: 'volume', Source, Target: `/${at}` })) })
  const create = async (more: Json): Promise<string> =>
    (await mallory.call('POST /services/create', merge(PLAIN, more))).text
  assert.match(await create({ Labels: { 'essaim.backup.exclude': '/,'.repeat(100_000) } }), /more than 128 KiB/)
  const Name = `shop_${'x'.repeat(5_000)}`
  assert.match(await create({ Name, ...mounts('{{.Service.Name}}'.repeat(100)) }), /more than 128 KiB/)
})

test('a setuid file in the volume of a deployer is out of reach for the users of the host', async () => {
  await users.run('mallory', `docker exec shop_trap.1 sh -c 'cp /bin/busybox /mnt/sh; chmod 4755 /mnt/sh'`)
  const path = `${await admin('docker volume inspect -f {{.Mountpoint}} shop_us_data')}/sh`
  await admin(`test -u ${path}; chmod o+x ${host.dataRoot}/.. ${host.dataRoot}/../..`)
  const { stderr } = await users.try('local', `setpriv --reuid 65534 --regid 65534 --clear-groups ls ${path}`)
  assert.match(stderr, /Permission denied/)
})

test('a deployer finds no object of another stack, by name, id or the beginning of an id, and learns no secret from responses', async () => {
  const routes =
    (kind: string, ...rest: readonly string[]) =>
    (id: string) =>
      rest.map((each) => each.replace('*', `/${kind}/${id}`))
  const ofContainer = routes(
    'containers',
    'GET */json',
    'GET */logs?stdout=1',
    'GET */stats',
    'POST */exec',
    'POST */attach',
    'POST */forward?port=80',
    'GET */archive?path=/',
  )
  const forms = (name: string, id: string): readonly string[] => [name, id, id.slice(0, 8)]
  const changing = ['GET *', 'DELETE *', 'POST */update?version=1']
  const calls = [
    ...forms('bank_db', bank.service).flatMap(routes('services', ...changing, 'GET */logs?stdout=1', 'POST */webhook')),
    ...forms(`bank_db.1.${bank.task}`, bank.task).flatMap(routes('tasks', 'GET *', 'GET */logs?stdout=1')),
    ...[...forms('bank_db.1', bank.container), 'bank_db', bank.task].flatMap(ofContainer),
    ...forms('bank_password', bank.secret).flatMap(routes('secrets', ...changing)),
    ...forms('bank_config', bank.config).flatMap(routes('configs', ...changing)),
    ...forms('bank_default', bank.network).flatMap(routes('networks', 'GET *', 'DELETE *')),
    ...['volumes', 'swarm/volumes'].flatMap((kind) => routes(kind, 'GET *', 'DELETE *')('bank_data')),
    ...['private:1', bank.digest].flatMap(routes('images', 'GET */json', 'DELETE *')),
    'GET /tasks?filters={"service":["bank_db"]}',
  ]
  for (const call of calls)
    assert.equal((await mallory.call(call, call.startsWith('POST') ? {} : undefined)).status, 404, call)
  const lists =
    'services tasks secrets configs networks volumes swarm/volumes images/json containers/json?all=1 nodes info'
  for (const path of [...lists.split(' '), 'networks/shared?verbose=1', `events?since=1&until=${Date.now() / 1_000}`]) {
    const { text } = await mallory.ok(`GET /${path}`)
    assert.doesNotMatch(text, new RegExp(`${SECRETS.source}|bank_|private:`), path)
    if (path.startsWith('events')) assert.match(text, /"service"[^]*shop_trap[^]*"container"/)
  }
  assertRefused(await mallory.call('DELETE /networks/spare'), /belongs to no stack/, 'granted network')
})

test("a deployer cannot use another's exec, or a privileged one", async () => {
  const { Id } = (await host.api('POST', `/containers/${bank.container}/exec`, { Cmd: ['env'] })).body as { Id: string }
  for (const call of [`POST /exec/${Id}/start`, `GET /exec/${Id}/json`])
    assert.equal((await mallory.call(call)).status, 404)
  const privileged = await mallory.call('POST /containers/shop_trap.1/exec', { Cmd: ['id'], privileged: true })
  assertRefused(privileged, /privileged command/, 'exec')
})

test("a deployer's unfinished uploads leave room for the copies of others", async (t) => {
  const options = { ...users.tls('mallory'), host: '127.0.0.1', port: await users.port(), method: 'PUT' }
  const uploads = Array.from({ length: 40 }, () =>
    request({ ...options, path: '/containers/shop_trap.1/archive?path=/' }),
  )
  t.after(() => uploads.map((upload) => upload.destroy()))
  const statuses: unknown[] = []
  for (const upload of uploads)
    upload
      .on('response', ({ statusCode }) => statuses.push(statusCode))
      .on('error', () => undefined)
      .write(Buffer.alloc(512))
  await eventually('the refusals', () => Promise.resolve(statuses.length === 36))
  assert.deepEqual(new Set(statuses), new Set([429]))
  assert.equal((await host.api('HEAD', `/containers/${bank.container}/archive?path=/`)).status, 200)
})

test('a deployer cannot take the traffic of others with rules, ports, aliases or subnets', async () => {
  const onShared = (Aliases: readonly string[]): Json => ({
    TaskTemplate: { Networks: [{ Target: 'shared', Aliases }] },
  })
  await refuses([
    [rule('Host(`bank.example.org`)', { 'traefik.http.routers.r.priority': '9999' }), /another stack serves/],
    [rule('Host(`BANK.example.org`) && PathPrefix(`/login`)'), /another stack serves/],
    [rule('Host(`*.example.org`)'), /another stack serves/],
    [rule('Host(`example.com`)'), /--domain example.com/],
    [rule('Host(`shop.example.org`) || Path(`/login`)'), /any host/],
    [rule('!Host(`shop.example.org`)'), /any host/],
    [rule('HostRegexp(`.*`)'), /any host/],
    [
      rule('Host(`shop.example.org`)', {
        'traefik.http.routers.r.tls.domains[0].main': 'example.com',
        'traefik.http.routers.r.tls.certresolver': 'x',
      }),
      /example.com/,
    ],
    [{ Labels: { 'TRAEFIK.frontend.rule': 'Host:bank.example.org', 'traefik.port': '80' } }, /another stack serves/],
    [{ Labels: { 'traefik.enable': 'true' } }, /use the domain shop-/],
    [{ EndpointSpec: { Ports: [{ TargetPort: 22, PublishedPort: 2376 }] } }, /--port 2376/],
    [{ EndpointSpec: { Ports: [{ TargetPort: 22, PublishMode: 'host' }] } }, /random port/],
    ...['db', 'bank_db', 'api.stripe.com'].map((alias) => [onShared([alias]), /Aliases/] as const),
    [merge(onShared([]), container({ Hostname: 'db' })) as Json, /Hostname/],
  ])
  await mallory.ok('POST /services/create', merge(PLAIN, { Name: 'shop_db', ...onShared(['db']) }))
  assert.doesNotMatch(await admin('docker service inspect shop_db; docker service rm shop_db'), /"db"/)
  const networks = [
    { IPAM: { Config: [{ Subnet: '192.168.1.0/24' }] } },
    { Driver: 'macvlan', Scope: 'swarm', ConfigFrom: { Network: 'lan' } },
    { Driver: 'bridge' },
    { Driver: 'bridge', Scope: 'swarm' },
    { Options: { 'com.docker.network.driver.overlay.vxlanid_list': '4097' } },
    { Name: 'bank_next' },
  ]
  for (const change of networks)
    assertRefused(
      await mallory.call('POST /networks/create', { Name: 'shop_n', Driver: 'overlay', ...change }),
      /may not/,
      JSON.stringify(change),
    )
  const certificate = { Name: 'shop_c', Data: btoa('x'), Labels: { 'essaim.certificate': '' } }
  await admin(
    'openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout c.pem -out c.pem -subj /CN=b -addext subjectAltName=DNS:bank.example.org',
  )
  const Data = readFileSync(join(users.directory, 'c.pem'), 'base64')
  assertRefused(
    await mallory.call('POST /secrets/create', { ...certificate, Data }),
    /essaim.certificate/,
    'certificate',
  )
})

test('a deployer that was first loses a host of its wildcard grant to the stack that names it, and status says so', async () => {
  const first = (Name: string, text: string): unknown =>
    merge(PLAIN, { Name, ...rule(text, { 'traefik.http.routers.r.priority': '9999' }) })
  await admin(`essaim stack grant shop --domain '*.example.net'`)
  const wildcard = first('shop_all', 'Host(`*.example.net`)')
  await mallory.ok('POST /services/create', wildcard)
  await mallory.ok('POST /services/create', first('shop_try', 'Host(`pay.example.net`) && Path(`/login`)'))
  const routerOf = (url: string): Promise<string> =>
    users.try('local', `essaim http trace ${url}`).then(({ stdout }) => /(\S+) matches with/.exec(stdout)?.[1] ?? '')
  const leads = (url: string, id: string) => eventually(`${url} at ${id}`, async () => (await routerOf(url)) === id)
  await leads('http://pay.example.net/', 'shop_all/r')
  await admin(`docker service create ${RUN} --replicas 0 --name pay -l 'traefik.http.routers.r.rule=Host(\`pay.example.net\`)' \
    -l traefik.http.services.pay.loadbalancer.server.port=80 demo:1`)
  for (const url of ['http://pay.example.net/', 'https://PAY.example.net/login']) await leads(url, 'pay/r')
  assert.equal(await routerOf('http://other.example.net/login'), 'shop_all/r')
  const { stdout } = await users.try('local', 'essaim status')
  for (const name of ['shop_all', 'shop_try'])
    assert.match(stdout.replaceAll(/\s+/g, ' '), new RegExp(`Route ${name}/r gets no requests for pay.example.net`))
  assert.match((await update('shop_all', wildcard)).text, /Warnings.*gets no requests for pay.example.net/)
  await admin('essaim stack grant shop --domain pay.example.net')
  await leads('http://pay.example.net/login', 'shop_try/r')
  assert.equal(await routerOf('http://pay.example.net/'), 'pay/r')
  await admin('docker service rm pay shop_all')
})

test("a deployer's routes neither use nor replace the middlewares, balancers, login services and users of others", async () => {
  const warningsFor = async (labels: Json): Promise<string> => {
    const { text } = await mallory.ok('POST /services/create', merge(PLAIN, rule('Host(`shop.example.org`)', labels)))
    assert.doesNotMatch(await admin('essaim http status'), /bank_db.*serves no requests|heir.*differently/)
    await mallory.ok('DELETE /services/shop_try')
    return text
  }
  const ROUTER = 'traefik.http.routers.r'
  const MINE = 'traefik.http.middlewares.mine'
  const mine = (option: string, value: string): Json => ({
    [`${ROUTER}.middlewares`]: 'mine',
    [`${MINE}.${option}`]: value,
  })
  await admin(`docker service create ${RUN} --replicas 0 --name heir -l traefik.http.routers.heir.middlewares=gate \
    -l traefik.http.services.heir.loadbalancer.server.port=80 demo:1`)
  assert.match(await warningsFor({ [`${ROUTER}.service`]: 'vault@docker' }), /its stack has no service vault/)
  assert.match(
    await warningsFor({ [`${ROUTER}.middlewares`]: 'gate', 'essaim.http.confined': 'gate' }),
    /no middleware gate/,
  )
  assert.match(await warningsFor(mine('chain.middlewares', 'gate@file')), /no middleware gate/)
  assert.match(await warningsFor(mine('basicauth.usersfile', '/run/secrets/bank_users')), /no secret has users/)
  for (const address of ['http://bank_db/', 'http://127.0.0.1:2376/', 'http://169.254.169.254/'])
    assert.match(await warningsFor(mine('forwardauth.address', address)), /serves no requests/)
  await warningsFor({ 'traefik.http.middlewares.gate.compress': 'true' })
})

test('a delegated stack needs a grant for the middlewares of others, whoever deploys it', async () => {
  const spec = merge(PLAIN, {
    ...rule('Host(`shop.example.org`)', { [STACK]: 'shop', 'traefik.http.routers.r.middlewares': 'gate' }),
    Name: 'shop_site',
  })
  assert.match(JSON.stringify((await host.api('POST', '/services/create', spec)).body), /no middleware gate/)
  await admin('docker service rm shop_site; essaim stack grant shop --middleware gate')
  assert.equal((await host.api('POST', '/services/create', spec)).status, 201)
  const changed = merge(spec, container({ Env: ['NEW=1'] }))
  assert.equal((await update('shop_site', changed)).text.trim(), '{"Warnings":null}')
  await mallory.ok('DELETE /services/shop_site')
})

test("a deployer cannot run another team's image by its tag, id or digest, or call an inner registry", async () => {
  const id = await admin('docker image inspect -f {{.Id}} private:1')
  const images = ['private:1', id, id.slice(7, 19), `demo:1@${bank.digest}`, `demo@${bank.digest}`]
  await refuses([
    ...images.map((Image) => [container({ Image }), /may not use the image/] as const),
    [mount({ Type: 'image', Source: 'private:1' }), /may not use the image/],
    [container({ Image: '169.254.169.254/latest' }), /--registry 169.254.169.254/],
  ])
  assertRefused(await mallory.call('POST /auth', { serveraddress: '127.0.0.1:2376' }), /registry/, 'login')
  assertRefused(await mallory.call('GET /distribution/private:1/json'), /may not use/, 'distribution')
})

test("a deployer gets a registry's image only with its own login, although the node has the image", async () => {
  users.write(
    'registry.yml',
    `version: 0.1\nstorage: { inmemory: {} }\nhttp: { addr: '${REGISTRY}' }\nauth:\n${htpasswd(users)}`,
  )
  host.host.spawn(['docker-registry', 'serve', `${users.directory}/registry.yml`], { logFile: '/dev/null' })
  const login = `docker login -u tester -p secret ${REGISTRY}`
  await eventually('the registry', () => admin(login))
  await admin(`docker tag private:1 ${REGISTRY}/app:1; docker push ${REGISTRY}/app:1; docker logout ${REGISTRY}
    essaim stack grant shop --registry ${REGISTRY}`)
  await refuses([[container({ Image: `${REGISTRY}/app:1` }), /does not show/]])
  const create = `docker service create --detach --replicas 0 --network shop_default --name shop_app`
  await users.run('mallory', `${login}; ${create} --with-registry-auth ${REGISTRY}/app:1; docker service rm shop_app`)
})

const sha256 = (data: string | Buffer): string => createHash('sha256').update(data).digest('hex')

function imageArchive(
  tag: string,
  diffIds: readonly string[],
  layers: Readonly<Record<string, Buffer>>,
  author = '',
): Buffer {
  const config = JSON.stringify({
    architecture: 'amd64',
    os: 'linux',
    author,
    rootfs: { type: 'layers', diff_ids: diffIds },
  })
  const manifest = JSON.stringify([{ Config: 'config.json', RepoTags: [tag], Layers: Object.keys(layers) }])
  const files = { ...layers, 'config.json': config, 'manifest.json': manifest }
  return rawTar(...Object.entries(files).map(([name, data]) => ({ name, data })))
}

test("a deployer's archive cannot replace a tag, borrow a layer, or exceed the quota", async () => {
  const load = (archive: Buffer): Promise<ApiResponse> => mallory.call('POST /images/load', archive)
  const inspect = 'docker image inspect -f "{{.Id}} {{index .RootFS.Layers 0}}" private:1'
  const [id, diffId = ''] = (await admin(inspect)).split(' ')
  const layer = rawTar({ name: 'mine', data: 'x' })
  assert.match(
    (await load(imageArchive('private:1', [`sha256:${sha256(layer)}`], { layer }))).text,
    /Loaded image: private:1/,
  )
  assert.equal((await admin(inspect)).split(' ')[0], id)
  await admin('docker save -o private.tar private:1')
  const [
    {
      Layers: [path],
    },
  ] = JSON.parse(await admin('tar -xOf private.tar manifest.json')) as [{ Layers: [string] }]
  for (const layers of [{ [path]: Buffer.from('x') }, { layer }])
    assert.match((await load(imageArchive('stolen:1', [diffId], layers))).text, /digest|don't match/i)
  await admin('mkdir part; tar -xf private.tar -C part; rm part/manifest.json; tar -cf part.tar -C part .')
  assert.equal((await load(readFileSync(join(users.directory, 'part.tar')))).status, 400)
  const wordy = imageArchive('wordy:1', [`sha256:${sha256(layer)}`], { layer }, 'x'.repeat(600_000))
  assert.match((await load(wordy)).text, /configuration of an image.*exceeds 512 KiB/)
  const zeros = rawTar({ name: 'zeros', data: Buffer.alloc(70 << 20) })
  assertRefused(
    await load(imageArchive('bomb:1', [`sha256:${sha256(zeros)}`], { layer: gzipSync(zeros) })),
    /--limit-images/,
    'bomb',
  )
  assert.equal(
    await users.run(
      'mallory',
      'docker images --format {{.Repository}}; docker rmi private:1 >/dev/null; docker images -q',
    ),
    'private',
  )
  assert.equal((await admin(inspect)).split(' ')[0], id)
})

test('a deployer cannot use up the cluster with replicas, jobs, labels, objects or memory', async () => {
  const scaling = { 'essaim.scale.max': '1000', 'essaim.scale.cpu': '50%' }
  const limits = (MemoryBytes: number): Json => ({
    TaskTemplate: { Resources: { Limits: { MemoryBytes, NanoCPUs: 1e8 } } },
  })
  const two = { Mode: { Replicated: { Replicas: 2 } } }
  await refuses([
    [{ Mode: { Replicated: { Replicas: 100_000 } } }, /--limit-tasks 10000\d/],
    [
      { Name: 'shop_job', Mode: { Replicated: null, ReplicatedJob: { MaxConcurrent: 0, TotalCompletions: 100 } } },
      /--limit-tasks/,
    ],
    [{ Labels: scaling, ...limits(1e7) }, /--limit-tasks/],
    [
      {
        Labels: {
          'swarm.cronjob.enable': 'true',
          'swarm.cronjob.schedule': '* * * * *',
          'swarm.cronjob.replicas': '1000',
        },
      },
      /--limit-tasks/,
    ],
    [container({ Env: ['x'.repeat(200_000)] }), /128 KiB/],
    [container({ Healthcheck: { Test: ['CMD', 'true'], Interval: 1e6 } }), /Interval/],
    [container({ StopGracePeriod: 1e15 }), /StopGracePeriod/],
    [{ Labels: { 'essaim.backup.keep': 'last=1' } }, /essaim.backup.keep/],
    [volume('shop_r', { DriverConfig: { Name: 'replicated', Options: { size: '1000T' } } }), /DriverConfig/],
  ])
  await mallory.ok(
    'POST /services/create',
    merge(PLAIN, volume('shop_r', { DriverConfig: { Name: 'replicated', Options: { copies: '2' } } })),
  )
  await admin('docker service rm shop_try; essaim stack grant shop --limit-memory 100M')
  await refuses([
    [two, /without a limit of memory/],
    [{ ...two, ...limits(60 << 20) }, /--limit-memory 120M/],
  ])
  const create = (index: number): Promise<ApiResponse> =>
    mallory.call('POST /secrets/create', { Name: `shop_${index}`, Data: 'eA==' })
  const responses = await Promise.all(Array.from({ length: 110 }, (_, index) => create(index)))
  assert.equal(responses.filter(({ status }) => status === 201).length, 100)
})

test('the files, labels and data of a deployer count, and large objects break no list', async () => {
  const large = 'x'.repeat(1_000_000)
  const { ID } = (await mallory.ok('POST /configs/create', { Name: 'shop_large', Data: btoa(large) })).json as Json
  const mounted = (times: number): Json => {
    const file = (at: number): Json => ({ Name: `/f${at}`, UID: '0', GID: '0', Mode: 0o444 })
    const Configs = Array.from({ length: times }, (_, at) => ({
      ConfigID: ID,
      ConfigName: 'shop_large',
      File: file(at),
    }))
    const TaskTemplate = { ContainerSpec: { Configs }, Resources: { Limits: { MemoryBytes: 6 << 20 } } }
    return { Mode: { Replicated: { Replicas: 4 } }, TaskTemplate }
  }
  await admin('essaim stack grant shop --limit-memory 100M')
  await refuses([
    [mounted(25), /exceed its limit of memory/],
    [{ ...mounted(300), Mode: PLAIN.Mode }, /more than 200 secrets and configs/],
  ])
  const labelled = { Name: 'shop_l', Data: 'eA==', Labels: { large } }
  assertRefused(await mallory.call('POST /configs/create', labelled), /16 KiB of labels/, 'labels')
  const statuses: number[] = []
  for (let at = 0; at < 34; at += 1)
    statuses.push((await mallory.call('POST /configs/create', { Name: `shop_c${at}`, Data: btoa(large) })).status)
  assert.deepEqual(statuses.slice(-3), [201, 403, 403])
  for (let at = 0; at < 70; at += 1) await host.api('POST', '/secrets/create', { ...labelled, Name: `large${at}` })
  assert.equal((await admin(`docker secret ls --format {{.Name}} | grep -c ^large`)).trim(), '70')
})

test('the tasks of a stack with --workers-only stay off the managers, also after a rollback or a scaling', async () => {
  const limited = merge(PLAIN, { TaskTemplate: { Resources: { Limits: { MemoryBytes: 6 << 20 } } } }) as Json
  await mallory.ok('POST /services/create', limited)
  await admin('essaim stack grant shop --workers-only')
  await users.run('mallory', 'docker service scale --detach shop_try=1')
  await eventually('the task to wait', async () =>
    /no suitable node.*constraint/.test(await admin('docker service ps --no-trunc shop_try')),
  )
  assertRefused(await update('shop_try', limited, '&rollback=previous'), /run tasks on managers/, 'rollback')
  await admin('essaim stack grant shop --workers-only=false')
  assert.equal((await update('shop_try', limited, '&rollback=previous')).status, 200)
})

test("a deployer cannot pose as another stack's service on its own network, once others have joined it", async () => {
  await admin(
    `docker service create ${RUN} --replicas 0 --name monitor --network shop_default --network bank_default demo:1`,
  )
  const aliased = (Name: string, alias: string): Json => ({
    Name,
    TaskTemplate: { Networks: [{ Target: 'shop_default', Aliases: [alias] }] },
  })
  await refuses([
    [aliased('shop_bank_db', 'bank_db'), /Aliases/],
    [aliased('shop_x', 'hooks.slack.com'), /Aliases/],
  ])
  await mallory.ok('POST /services/create', merge(PLAIN, aliased('shop_cache', 'cache')))
})

test('a deployer cannot block essaimd with a pattern or a large body', async () => {
  const pattern = encodeURIComponent(JSON.stringify({ name: ['(.*.*)*(.*.*)*!'] }))
  assertRefused(await mallory.call(`GET /containers/json?filters=${pattern}`), /filter/, 'pattern')
  assert.equal((await mallory.call('POST /configs/create', Buffer.alloc(3 << 20, ' '))).status, 413)
})

test("a node's certificate is no user, and a user's certificate is no node", async () => {
  const { ca, cert, key } = users.tls('mallory')
  const found = await admin(`find ${host.dataRoot} -ignore_readdir_race -name 'swarm-node.*'`)
  const read = (suffix: string): Buffer => readFileSync(found.split('\n').find((name) => name.endsWith(suffix)) ?? '')
  assert.match(
    (await users.client({ ca, cert: read('.crt'), key: read('.key') }).call('GET /info')).text,
    /belongs to no user/,
  )
  users.write('user.pem', Buffer.concat([cert, key]))
  const call = (pem: string): Promise<string> =>
    cluster.curl(
      `https://${host.address}:2378/node/http`,
      '--insecure',
      '--fail',
      '--http1.1',
      '--cert',
      join(users.directory, pem),
    )
  users.write('node.pem', Buffer.concat([read('.crt'), read('.key')]))
  await call('node.pem')
  await assert.rejects(call('user.pem'))
})

test('the audit log names the permissions that a change gives or takes, and the key that made it', async () => {
  await users.add('boss', '--role admin')
  await users.run(
    'boss',
    `essaim stack grant shop --host-folder /srv; essaim stack revoke --yes shop --network spare
    docker service create ${RUN} --replicas 0 --name tool --network shop_default --cap-add SYS_TIME -e K=bank-env demo:1
    docker service update --detach --mount-add type=bind,src=/etc,dst=/e --cap-add NET_ADMIN tool
    docker node update --availability pause m1; docker node update --availability active m1
    docker swarm join-token -q --rotate worker; docker create --privileged -v /:/host demo:1`,
  )
  const key = await admin(`essaim user inspect -f '{{range .Certificates}}{{.Fingerprint}}{{end}}' boss`)
  const log = await admin('essaim audit --user boss')
  const expected = [
    /user update +stack:shop +ok +\+host-folder \/srv$/m,
    /user update +stack:shop +ok +-network spare$/m,
    /service create +tool +ok +demo:1; \+capability CAP_SYS_TIME, \+network shop_default$/m,
    /service update +tool +ok +demo:1; \+capability CAP_NET_ADMIN, \+mount \/etc$/m,
    /node update +\w+ +ok +\+availability pause, -availability active$/m,
    /swarm update +default +ok +\+new worker token$/m,
    /container create +ok +demo:1; \+privileged, \+mount \/:\/host$/m,
  ]
  for (const line of expected) assert.match(log, new RegExp(`key ${key.slice(0, 11)} +boss +\\S+ +${line.source}`, 'm'))
})

test('the audit log has the refusals of a deployer, without control characters or secrets', async () => {
  await mallory.call(
    'POST /services/create',
    merge(PLAIN, { Name: 'x\u001b[2J\ny', ...container({ Env: ['K=bank-env'] }) }),
  )
  const log = await admin('essaim audit --tail 10000')
  assert.match(log, /mallory .* service create +x \[2J y +refused/)
  assert.doesNotMatch(log, SECRETS)
})

/** Runs docker's client against the routes and the control service of one manager, with its scheduler and allocator. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Service } from '../../../proto/gen/objects.ts'
import { DIGEST, ManagerApi } from '../../kit/manager-api.ts'

const CLIENTS = ['/usr/local/bin/docker', '/usr/bin/docker']

let api: ManagerApi
let directory = ''

before(async () => {
  api = await ManagerApi.start()
  directory = api.directory
})
after(() => api[Symbol.asyncDispose]())

interface Outcome {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

function docker(client: string, ...parameters: string[]): Promise<Outcome> {
  return new Promise((resolve) => {
    const env = { ...process.env, DOCKER_HOST: `unix://${api.socket}`, DOCKER_CONFIG: directory }
    execFile(client, parameters, { env, timeout: 30_000 }, (error, stdout, stderr) => {
      resolve({ code: error === null ? 0 : typeof error.code === 'number' ? error.code : -1, stdout, stderr })
    })
  })
}

async function inspect(client: string, name: string): Promise<Record<string, unknown>> {
  const { stdout } = await docker(client, 'service', 'inspect', name)
  return (JSON.parse(stdout) as Record<string, unknown>[])[0]!
}

for (const client of CLIENTS) {
  const tag = client === CLIENTS[0] ? 'new' : 'old'

  test(`${tag} client: create, ls, inspect, update, scale, rollback, rm`, async () => {
    const created = await docker(
      client,
      'service',
      'create',
      '--detach',
      '--name',
      `web-${tag}`,
      '--replicas',
      '2',
      '--env',
      'A=b',
      '--publish',
      'published=0,target=80',
      '--constraint',
      'node.role==worker',
      '--limit-memory',
      '64M',
      '--reserve-cpu',
      '0.1',
      '--mount',
      'type=tmpfs,target=/t',
      'known:1',
      'sleep',
      '9',
    )
    assert.equal(created.code, 0, created.stderr)
    assert.match(created.stdout, /^[a-z0-9]{25}\n$/)
    const ls = await docker(client, 'service', 'ls', '--format', '{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}}')
    assert.equal(ls.stdout, `web-${tag} replicated 0/2 known:1\n`)
    const first = await inspect(client, `web-${tag}`)
    assert.equal(
      (first as { Spec: { TaskTemplate: { ContainerSpec: { Image: string } } } }).Spec.TaskTemplate.ContainerSpec.Image,
      `known:1@${DIGEST}`,
    )
    assert.equal(
      (await docker(client, 'service', 'update', '--detach', '--env-add', 'C=d', '--image', 'known:2', `web-${tag}`))
        .code,
      0,
    )
    assert.equal((await docker(client, 'service', 'scale', '--detach', `web-${tag}=5`)).code, 0)
    const pretty = await docker(client, 'service', 'inspect', '--pretty', `web-${tag}`)
    assert.match(pretty.stdout, /Replicas:\s+5/)
    // The client prints them in random order.
    assert.match(pretty.stdout, /Env:\s+(A=b C=d|C=d A=b)/)
    assert.equal((await docker(client, 'service', 'rollback', '--detach', `web-${tag}`)).code, 0)
    assert.match((await docker(client, 'service', 'inspect', '--pretty', `web-${tag}`)).stdout, /Replicas:\s+2/)
    assert.equal((await docker(client, 'service', 'rm', `web-${tag}`)).stdout, `web-${tag}\n`)
  })

  test(`${tag} client: refusals with Swarm's messages`, async () => {
    const refusals: readonly [readonly string[], RegExp][] = [
      [
        ['--constraint', 'node.colour==red', 'known:1'],
        /rpc error: code = InvalidArgument desc = unknown constraint key 'node.colour'/,
      ],
      [
        ['--limit-memory', '1M', 'known:1'],
        /code = InvalidArgument desc = invalid memory value 1048576: Must be at least 4MiB/,
      ],
      [
        ['--endpoint-mode', 'dnsrr', '--publish', '80:80', 'known:1'],
        /port published with ingress mode can't be used with dnsrr mode/,
      ],
      [['--name', 'under_', 'known:1'], /name must be valid as a DNS name component/],
    ]
    for (const [parameters, message] of refusals) {
      const { code, stderr } = await docker(client, 'service', 'create', '--detach', ...parameters)
      assert.equal(code, 1)
      assert.match(stderr, message)
    }
  })

  test(`${tag} client: names and ports conflict; service ps shows why a task is pending`, async () => {
    assert.equal(
      (
        await docker(
          client,
          'service',
          'create',
          '--detach',
          '--name',
          'one',
          '--publish',
          '8080:80',
          '--reserve-memory',
          '900G',
          'known:1',
        )
      ).code,
      0,
    )
    const again = await docker(client, 'service', 'create', '--detach', '--name', 'one', 'known:1')
    assert.match(
      again.stderr,
      /rpc error: code = AlreadyExists desc = name conflicts with an existing object: service one already exists/,
    )
    const port = await docker(client, 'service', 'create', '--detach', '--publish', '8080:80', 'known:1')
    assert.match(port.stderr, /port '8080' is already in use by service 'one' \([a-z0-9]{25}\) as an ingress port/)
    const service = api.cluster.store.view((view) => view.byName('service', 'one')[0]) as Service
    await api.cluster.addTask(service, 1)
    await api.cluster.settle()
    const ps = await docker(
      client,
      'service',
      'ps',
      '--no-trunc',
      '--format',
      '{{.Name}}|{{.CurrentState}}|{{.Error}}',
      'one',
    )
    assert.match(ps.stdout, /^one\.1\|Pending .*\|"no suitable node \(insufficient memory on 1 node\)"/)
    assert.equal((await docker(client, 'service', 'rm', 'one')).code, 0)
    const gone = await docker(client, 'service', 'inspect', 'one')
    assert.match(gone.stderr, /no such service: one/i)
  })

  test(`${tag} client: secrets and configs`, async () => {
    const file = join(directory, `data-${tag}`)
    await writeFile(file, 'hush')
    assert.equal((await docker(client, 'secret', 'create', '--label', 'a=b', `s-${tag}`, file)).code, 0)
    assert.match(
      (await docker(client, 'secret', 'create', `s-${tag}`, file)).stderr,
      /code = AlreadyExists desc = secret s-.* already exists/,
    )
    assert.equal((await docker(client, 'secret', 'ls', '--format', '{{.Name}}')).stdout, `s-${tag}\n`)
    assert.doesNotMatch((await docker(client, 'secret', 'inspect', `s-${tag}`)).stdout, /aHVzaA|hush/)
    assert.equal((await docker(client, 'config', 'create', `c-${tag}`, file)).code, 0)
    assert.match((await docker(client, 'config', 'inspect', '--pretty', `c-${tag}`)).stdout, /hush/)
    const used = await docker(
      client,
      'service',
      'create',
      '--detach',
      '--name',
      'user',
      '--secret',
      `s-${tag}`,
      '--config',
      `c-${tag}`,
      'known:1',
    )
    assert.equal(used.code, 0, used.stderr)
    assert.match(
      (await docker(client, 'secret', 'rm', `s-${tag}`)).stderr,
      /secret 's-.*' is in use by the following service: user/,
    )
    assert.equal((await docker(client, 'service', 'rm', 'user')).code, 0)
    assert.equal((await docker(client, 'secret', 'rm', `s-${tag}`)).code, 0)
    assert.equal((await docker(client, 'config', 'rm', `c-${tag}`)).code, 0)
  })
}

test('a node that is not a manager refuses service requests', async () => {
  api.isManager = false
  try {
    const { code, stderr } = await docker(CLIENTS[0]!, 'service', 'ls')
    assert.equal(code, 1)
    assert.match(
      stderr,
      /This node is not a swarm manager\. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again\./,
    )
  } finally {
    api.isManager = true
  }
})

/** Sends a request that docker's client would not make. */
function post(path: string, body: unknown): Promise<{ readonly status: number; readonly message: string }> {
  const parameters = [
    '-s',
    '-w',
    '%{http_code}',
    '--unix-socket',
    api.socket,
    '-XPOST',
    '-H',
    'Content-Type: application/json',
    '-d',
    JSON.stringify(body),
    `http://docker${path}`,
  ]
  return new Promise((resolve, reject) => {
    execFile('curl', parameters, (error, stdout) => {
      if (error !== null) reject(new Error(error.message))
      else
        resolve({
          status: Number(stdout.slice(-3)),
          message: (JSON.parse(stdout.slice(0, -3)) as { message: string }).message,
        })
    })
  })
}

test('an update with an old version is out of sequence', async () => {
  await docker(CLIENTS[0]!, 'service', 'create', '--detach', '--name', 'seq', 'known:1')
  const reply = await post('/v1.44/services/seq/update?version=1', {
    Name: 'seq',
    TaskTemplate: { ContainerSpec: { Image: 'known:1' } },
  })
  assert.deepEqual(reply, { status: 500, message: 'rpc error: code = Unknown desc = update out of sequence' })
})

test('unknown and local networks are refused', async () => {
  const on = (network: string) => ({
    TaskTemplate: { ContainerSpec: { Image: 'known:1' }, Networks: [{ Target: network }] },
  })
  assert.deepEqual(await post('/v1.50/services/create', on('nowhere')), {
    status: 404,
    message: 'network nowhere not found',
  })
  assert.deepEqual(await post('/v1.50/services/create', on('mybridge')), {
    status: 403,
    message:
      'The network mybridge cannot be used with services. Only networks scoped to the swarm can be used, such as those created with the overlay driver.',
  })
})

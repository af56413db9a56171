/**
 * Sends the same generated requests to essaimd and to dockerd in swarm mode. It compares the status codes, the stored
 * objects, what a container sees, and whether an update replaces its task. A difference fails the test, unless
 * docs/reference/compatibility.md lists it. ESSAIM_TEST_SEED chooses the requests, and SCALE multiplies their number.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync, rmSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import * as fc from 'fast-check'
import { writeDemoRootfs } from '../../deploy/quickstart/demo-image.ts'
import { DOCKER_20_10, eventually, ROOT, runCommand, TestCluster } from '../kit/cluster.ts'
import { ANY_TEMPLATE, CHANGES, CREATIONS, TEMPLATES } from '../kit/swarm-choices.ts'

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 1)
const SCALE = Number(process.env['SCALE'] ?? 1)

type Json = Readonly<Record<string, unknown>>
type Choice = readonly [path: string, value: unknown]
type Kind = keyof typeof CREATIONS

const PAGE = readFileSync(join(ROOT, 'docs/reference/compatibility.md'), 'utf8')
/** The beginnings of the intended differences, from the last column of the page's table. */
const INTENDED = (/^## Swarm mode\n[^]*?(?=^## )/m.exec(PAGE)?.[0] ?? '')
  .split('\n')
  .flatMap((row) => /^\|.*\|(.*)\|$/.exec(row)?.[1]?.match(/(?<=`)\w[^`]*(?=`)/g) ?? [])

const listUnintended = (differences: readonly string[]): readonly string[] =>
  [...new Set(differences)].filter((each) => !INTENDED.some((start) => each.startsWith(start))).sort()
const assertIntended = (differences: readonly string[]): void => assert.deepEqual(listUnintended(differences), [])

let cluster: TestCluster
/** Of dockerd, and of essaimd. */
let sockets: readonly [string, string]

const onBoth = <T>(act: (socket: string) => Promise<T>): Promise<[T, T]> =>
  Promise.all([act(sockets[0]), act(sockets[1])])

async function docker(socket: string, ...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await runCommand(DOCKER_20_10, ['-H', `unix://${socket}`, ...args])
  assert.equal(status, 0, stderr)
  return stdout.trim()
}

async function call(socketPath: string, method: string, path: string, json?: Json) {
  const headers = { 'content-type': 'application/json' }
  const sent = request({ socketPath, method, path: `/v1.41${path}`, headers }).end(JSON.stringify(json))
  const [response] = (await once(sent, 'response')) as [IncomingMessage]
  return { status: response.statusCode ?? 0, body: JSON.parse((await text(response)) || '{}') as Json }
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2same', hosts: ['m1', 'peer'] })
  const m1 = cluster.host('m1')
  const peer = cluster.host('peer')
  await peer.killDaemon('SIGTERM')
  const directory = join(peer.host.stateDir, 'docker')
  sockets = [`${directory}.sock`, m1.socket]
  const paths = ['--data-root', directory, '--exec-root', '/run/docker', '--host', `unix://${sockets[0]}`]
  peer.host.spawn(['/usr/sbin/dockerd', ...paths, '--cgroup-parent', `${peer.host.cgroup}/docker`], {
    logFile: `${directory}.log`,
  })
  await eventually('dockerd', () => docker(sockets[0], 'version'))
  const image = await writeDemoRootfs()
  await onBoth(async (socket) => {
    await docker(socket, 'swarm', 'init', '--advertise-addr', (socket === m1.socket ? m1 : peer).address)
    await docker(socket, 'import', image.archive, 'demo:1')
  })
  rmSync(image.directory, { recursive: true })
})
after(() => cluster[Symbol.asyncDispose]())

function withChoice(object: Json, [path, value]: Choice): Json {
  const [field = '', ...rest] = path.split('.')
  return { ...object, [field]: rest.length === 0 ? value : withChoice(object[field] as Json, [rest.join('.'), value]) }
}

const listChoices = (table: Readonly<Record<string, readonly unknown[]>>): Choice[] =>
  Object.entries(table).flatMap(([path, values]) => values.map((value) => [path, value] as const))

const format = (value: unknown): string => (JSON.stringify(value) as string | undefined)?.slice(0, 70) ?? 'nothing'
const formatChoices = (choices: readonly Choice[]): string =>
  choices.map(([path, value]) => `${path.split('.').at(-1)} ${format(value)}`).join(', ')

/** Each daemon chooses these itself. */
const CHOSEN =
  /^\w+\.(I[Dd]|Version|Created(At)?|UpdatedAt|Mountpoint|Endpoint)$|\.(Subnet|Gateway|vxlanid_list|Networks\.0\.Target)$/

function compare(path: string, theirs: unknown, ours: unknown): readonly string[] {
  if (isDeepStrictEqual(theirs, ours) || CHOSEN.test(path)) return []
  if (![theirs, ours].every((each) => typeof each === 'object' && each !== null))
    return [`${path}: ${format(theirs)} in dockerd, ${format(ours)} here`]
  const left = theirs as Json
  const right = ours as Json
  return Object.keys({ ...left, ...right }).flatMap((key) => compare(`${path}.${key}`, left[key], right[key]))
}

const TASK = { ContainerSpec: { Image: 'demo:1' } }
const BASES: Readonly<Record<Kind, Json>> = {
  services: { Name: 'web', TaskTemplate: TASK, Mode: { Replicated: { Replicas: 0 } } },
  networks: { Name: 'net', Driver: 'overlay' },
  bridges: { Name: 'net', Driver: 'bridge' },
  secrets: { Name: 'key', Data: btoa('x') },
  configs: { Name: 'file', Data: btoa('x') },
  volumes: { Name: 'data' },
}

/** Creates an object, reads it, creates it again, and removes it twice. */
async function tryObject(socket: string, kind: Kind, body: Json): Promise<{ statuses: number[]; stored?: unknown }> {
  const route = kind === 'bridges' ? 'networks' : kind
  // Only essaimd would look for the image in a registry.
  const create = () =>
    call(socket, 'POST', `/${route}/create?resolveImage=0`, {
      ...body,
      ...(route === 'networks' && { CheckDuplicate: true }),
    })
  const created = await create()
  if (created.status >= 300) return { statuses: [created.status] }
  const path = `/${route}/${encodeURIComponent(String(created.body['ID'] ?? created.body['Id'] ?? created.body['Name']))}`
  const read = async (): Promise<Json | false> => {
    const { body: found } = await call(socket, 'GET', path)
    // Both allocate an overlay after their reply.
    return (kind !== 'networks' || (found['Driver'] !== '' && JSON.stringify(found).includes('Gateway'))) && found
  }
  const stored = await eventually('the object', read, 10_000)
  const again = await create()
  const removals = [await call(socket, 'DELETE', path), await call(socket, 'DELETE', path)]
  return { statuses: [created, again, ...removals].map(({ status }) => status), stored }
}

async function compareCreation(kind: Kind, choices: readonly Choice[]): Promise<readonly string[]> {
  const [theirs, ours] = await onBoth((socket) => tryObject(socket, kind, choices.reduce(withChoice, BASES[kind])))
  if (isDeepStrictEqual(theirs.statuses, ours.statuses)) return compare(kind, theirs.stored, ours.stored)
  return [`${kind} with ${formatChoices(choices)}: ${theirs.statuses.join()} in dockerd, ${ours.statuses.join()} here`]
}

for (const kind of Object.keys(CREATIONS) as Kind[])
  test(`generated ${kind} are accepted and stored as by dockerd (seed ${SEED})`, async () => {
    const differences: string[] = []
    const alike: Choice[] = []
    for (const choice of listChoices(CREATIONS[kind])) {
      const found = await compareCreation(kind, [choice])
      differences.push(...found)
      if (!found.some((each) => each.startsWith(`${kind} with`))) alike.push(choice)
    }
    const combinations = fc.shuffledSubarray(alike, { minLength: 2, maxLength: 4 })
    for (const choices of await fc.sample(combinations, { seed: SEED, numRuns: 15 * SCALE }))
      differences.push(...(await compareCreation(kind, choices)))
    assertIntended(differences)
  })

const SURVEY = String.raw`tr '\0' '\n' </proc/1/environ | sort; id; pwd; hostname; grep -m1 192.0.2 /etc/hosts; ulimit -c
grep ^Cap /proc/1/status; cat /config; touch /tmp/a 2>&1`

/** Returns the id of the service's running task, when the last update is complete, and what its container sees. */
async function survey(socket: string): Promise<{ readonly taskId: string; readonly seen: readonly string[] }> {
  return eventually('a running task', async () => {
    const tasks = await docker(socket, 'service', 'ps', '-q', '--no-trunc', '--filter', 'desired-state=running', 'app')
    const id = await docker(socket, 'ps', '-q', '--filter', `label=com.docker.swarm.task.id=${tasks}`)
    const seen = await docker(socket, 'exec', id, 'sh', '-c', `${SURVEY}; true`)
    return { taskId: tasks, seen: seen.replaceAll(id, 'ID').split('\n') }
  })
}

test(`a generated update replaces the same tasks, and their containers see the same (seed ${SEED})`, async () => {
  const Env = TEMPLATES.map((template, index) => `T${index}=${template}`)
  // In a config, dockerd leaves the platform empty.
  const texts = TEMPLATES.filter((template) => !template.includes('Platform'))
  const config = { Name: 'page', Data: btoa(`${texts.join('\n')} {{env "T0"}}\n`), Templating: { Name: 'golang' } }
  await onBoth(async (socket) => {
    const { body } = await call(socket, 'POST', '/configs/create', config)
    const File = { Name: '/config', UID: '0', GID: '0', Mode: 0o444 }
    const Configs = [{ ConfigID: body['ID'], ConfigName: 'page', File }]
    const ContainerSpec = { Image: 'demo:1', Command: ['sleep', '9999'], StopSignal: 'KILL', Env, Configs }
    const spec = { Name: 'app', Labels: { tier: 'web' }, TaskTemplate: { ContainerSpec }, UpdateConfig: { Monitor: 1 } }
    assert.equal((await call(socket, 'POST', '/services/create?resolveImage=0', spec)).status, 201)
  })
  let last = await onBoth(survey)
  const differences = [...compare('container', last[0].seen, last[1].seen)]
  // Only a new container sees new labels. Without a forced update, they would appear when only dockerd replaces its
  // task.
  const sampled = await fc.sample(fc.constantFrom(...listChoices(CHANGES)), { seed: SEED, numRuns: 6 * SCALE })
  const choices = sampled.flatMap((choice, at): Choice[] =>
    choice[0] === 'Labels' ? [choice, ['TaskTemplate.ForceUpdate', at + 2]] : [choice],
  )
  for (const choice of choices) {
    await onBoth((socket) =>
      eventually('the update to be accepted', async () => {
        const { Spec, Version } = (await call(socket, 'GET', '/services/app')).body as {
          Spec: Json
          Version: { Index: number }
        }
        const { body, status } = await call(
          socket,
          'POST',
          `/services/app/update?resolveImage=0&version=${Version.Index}`,
          withChoice(Spec, choice),
        )
        assert.equal(status, 200, JSON.stringify(body))
        return true
      }),
    )
    const earlier = last
    let found: readonly string[] = []
    // One daemon may not have begun yet, so only a difference that lasts counts.
    for (let attempt = 0, agreed = 0; attempt < 12 && agreed < 2; attempt += 1) {
      last = await onBoth(survey)
      const [theirs, ours] = last.map(({ taskId, seen }, at) => ({ replaced: taskId !== earlier[at]?.taskId, seen }))
      found = listUnintended(compare(`update of ${formatChoices([choice])}`, theirs, ours))
      agreed = found.length === 0 ? agreed + 1 : 0
    }
    differences.push(...found)
  }
  assertIntended(differences)
})

test('updates with and without changes leave the same previous spec, which Shepherd reads', async () => {
  const [theirs, ours] = await onBoth(async (socket) => {
    await call(socket, 'POST', '/services/create?resolveImage=0', { ...BASES.services, Name: 'watched' })
    const labels = '{{.Spec.Labels}} after {{.PreviousSpec.Labels}}'
    const seen: string[] = []
    for (const change of ['--label-add=v=1', '--label-add=v=2', '--label-add=v=2', '--rollback']) {
      await docker(socket, 'service', 'update', '--detach', change, 'watched')
      seen.push(await docker(socket, 'service', 'inspect', '--format', labels, 'watched'))
    }
    return seen
  })
  assert.deepEqual(ours, theirs)
})

test(`generated templates are refused as by dockerd, or give the same text (seed ${SEED})`, async () => {
  const differences: string[] = []
  const create = (socket: string, Env: readonly string[], Replicas: number) => {
    const ContainerSpec = { Image: 'demo:1', Command: ['sleep', '9999'], StopSignal: 'KILL', Env }
    const spec = { Labels: { tier: 'web' }, TaskTemplate: { ContainerSpec }, Mode: { Replicated: { Replicas } } }
    return call(socket, 'POST', '/services/create?resolveImage=0', { ...spec, Name: 'texts' })
  }
  const valid: string[] = []
  for (const template of await fc.sample(ANY_TEMPLATE, { seed: SEED, numRuns: 40 * SCALE })) {
    const [theirs, ours] = await onBoth(async (socket) => {
      const { status } = await create(socket, [`T=${template}`], 0)
      if (status === 201) await call(socket, 'DELETE', '/services/texts')
      return status
    })
    differences.push(...compare(`template ${template}`, theirs, ours))
    if (theirs === 201 && ours === 201) valid.push(template)
  }
  const Env = valid.map((template, index) => `T${index}=${template}`)
  const [theirs, ours] = await onBoth(async (socket) => {
    await create(socket, Env, 1)
    const id = await eventually('the task', async () => (await docker(socket, 'ps', '-qf', 'name=texts')) || false)
    const seen = JSON.parse(await docker(socket, 'inspect', '-f', '{{json .Config.Env}}', id)) as string[]
    return Object.fromEntries(
      valid.map((template, index) => [template, seen.find((each) => each.startsWith(`T${index}=`))]),
    )
  })
  assertIntended([...differences, ...compare('text', theirs, ours)])
})

test('info counts the images that the list shows, and a container keeps a variable without a value', async () => {
  const [theirs, ours] = await onBoth(async (socket) => {
    await runCommand(DOCKER_20_10, ['-H', `unix://${socket}`, 'build', '-t', 'two:1', '-t', 'two:2', '-'], {
      input: 'FROM demo:1\nENV A=1\nENV B=2\nLABEL c=3\n',
      env: { DOCKER_BUILDKIT: '0' },
    })
    const count = async (...flags: string[]) =>
      new Set((await docker(socket, 'images', '-q', ...flags)).split('\n')).size
    const { Id } = (await call(socket, 'POST', '/containers/create', { Image: 'two:1', Cmd: ['true'], Env: ['Foo'] }))
      .body
    const Env = (await docker(socket, 'inspect', '-f', '{{join .Config.Env " "}}', String(Id))).split(' ').sort()
    return {
      Env,
      listed: await count(),
      all: await count('-a'),
      counted: await docker(socket, 'info', '-f', '{{.Images}}'),
    }
  })
  assertIntended(compare('images', theirs, ours))
})

test('info shows the new name of a machine', async () => {
  await Promise.all(cluster.hosts.map(({ host }) => host.run(['hostname', 'renamed'])))
  assert.deepEqual(await onBoth((socket) => docker(socket, 'info', '-f', '{{.Name}}')), ['renamed', 'renamed'])
})

/** A bug in a node's work on one task, volume, network or route stays with that object (docs/design/faults.md). */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { InjectedErrors } from '../kit/injected-errors.ts'
import { TestUsers } from '../kit/users.ts'

/** Longer than two of the longest pauses between retries. */
const RETRY_TIMEOUT_MS = 90_000

const POINTS = {
  runner: {
    file: 'src/worker/tasks/runner.ts',
    after: 'kept: TaskStatus | undefined) {',
    object: 'task.serviceAnnotations?.name',
  },
  wait: {
    file: 'src/worker/executor/container-controller.ts',
    after: 'async wait(signal: AbortSignal): Promise<Exit> {',
    object: 'this.#container.task.serviceAnnotations?.name',
  },
  store: {
    file: 'src/worker/state/agent-store.ts',
    after: 'function withoutRegistryAuth(task: Task): Task {',
    object: 'task.serviceAnnotations?.name',
  },
  volume: { file: 'src/worker/volumes/plan.ts', after: /function stepFor\(.*\{/, object: 'volume.name' },
  network: {
    file: 'src/worker/network/cluster-state.ts',
    after: /function definition\(.*\{/,
    object: 'network.spec?.annotations?.name',
  },
  bridge: { file: 'src/overlay/plan/desired.ts', after: /function bridgePlan\(.*\{/, object: 'network.name' },
  rules: { file: 'src/overlay/plan/rules-input.ts', after: /function rulesBridge\(.*\{/, object: 'network.name' },
  entries: {
    file: 'src/overlay/plan/entries.ts',
    after: 'constructor(facts: OverlayFacts) {',
    object: 'facts.network.name',
  },
  vips: { file: 'src/overlay/plan/vips.ts', after: /function planNetwork\(.*\{/, object: 'sources.network?.name' },
  names: { file: 'src/overlay/dns/network-names.ts', after: /#addService\(service: .*\{/, object: 'service.name' },
  targets: { file: 'src/overlay/plan/vips.ts', after: /function listTargets\(.*\{/, object: 'service.name' },
  taskNames: {
    file: 'src/overlay/dns/network-names.ts',
    after: /function addEndpoint\(.*\{/,
    object: "endpoint.name.split('.')[0]",
  },
  flows: {
    file: 'src/overlay/plan/desired.ts',
    after: /function addressesOf\([^]*?string\[\] \{/,
    object: "endpoint.name.split('.')[0]",
  },
  thread: { file: 'src/overlay/linux/executors.ts', after: /function execute\(.*\{/, object: 'step.do' },
  route: { file: 'src/shared/http-routes/link.ts', after: /#route\(source: .*\{/, object: 'source.name' },
  containment: {
    file: 'src/overlay/plan/containment.ts',
    after: 'if (blocked === undefined) return []',
  },
  userIds: {
    file: 'src/worker/executor/container-request.ts',
    after: /function userNamespaceOf\(.*\{/,
    object: 'containment?.stack',
  },
  restorePoint: { file: 'src/data/points/orders.ts', after: /async beforeStart\(.*\{/ },
  secondServer: {
    file: 'src/engine/lifecycle/databases.ts',
    after: /async admit\(.*\{/,
    object: 'container.facts.task?.stack',
  },
  lease: {
    file: 'src/data/replication/replicator.ts',
    after: /async beforeStart\(.*\{/,
    object: 'String(this.#components.disk.live().some(({ referrers }) => referrers.includes(containerId)))',
  },
}
type Point = keyof typeof POINTS

let errors: InjectedErrors<Point>
let cluster: TestCluster
let users: TestUsers
let m1: TestHost
let w1: TestHost
let deployments = 0

before(async () => {
  errors = InjectedErrors.build(POINTS)
  cluster = await TestCluster.start({ name: 'e2wf', hosts: ['m1', 'w1'], product: errors.product })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('app:1')])
  await users.run('local', 'essaim http enable')
  for (const name of ['bad', 'good']) await m1.docker('network', 'create', '--driver', 'overlay', name)
  await create('partner', m1, '--network', 'bad')
  await create('victim', w1, '--network', 'bad', ...routed('victim'))
  await create('bystander', w1, '--network', 'good', ...routed('bystander'))
  for (const name of ['victim', 'bystander']) await untilServed(name)
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
  errors[Symbol.dispose]()
})

function create(name: string, host: TestHost, ...flags: readonly string[]): Promise<string> {
  const placement = ['--constraint', `node.hostname==${host.name}`, '--restart-delay', '100ms']
  const common = ['--detach', '--no-resolve-image', '--env', 'TASK={{.Task.ID}}', ...placement]
  return m1.docker('service', 'create', '--name', name, ...common, ...flags, 'app:1')
}

const routed = (name: string): string[] => [
  ...['--label', `traefik.http.routers.${name}.rule=Host(\`${name}.test\`)`],
  ...['--label', `traefik.http.services.${name}.loadbalancer.server.port=80`],
]

/** Returns the ids of the service's running containers on w1. */
async function listContainers(service: string): Promise<string[]> {
  const ids = await w1.docker('ps', '--quiet', '--filter', `label=com.docker.swarm.service.name=${service}`)
  return ids.split('\n').filter(Boolean)
}

/** Waits until the proxy of w1 leads to the service's container, and returns the id of that container. */
const untilServed = (service: string, formerId = ''): Promise<string> =>
  eventually(
    `the route of ${service}`,
    async () => {
      const [id = formerId] = await listContainers(service)
      if (id === formerId) return false
      const taskId = await w1.docker('inspect', '--format', '{{index .Config.Labels "com.docker.swarm.task.id"}}', id)
      const page = await cluster.curl(`http://${w1.address}/`, '--header', `Host: ${service}.test`)
      return page.includes(taskId) && id
    },
    RETRY_TIMEOUT_MS,
  )

const readStatus = async (): Promise<string> => (await users.try('local', 'essaim status')).stdout

async function untilNamed(point: Point): Promise<void> {
  await eventually(`the fault in ${point}`, async () => {
    assert.match(await readStatus(), new RegExp(`injected error in ${point}`))
    return true
  })
}

async function untilNoFaults(): Promise<void> {
  const isClear = async (): Promise<boolean> => {
    assert.doesNotMatch(await readStatus(), /injected error/)
    return true
  }
  await eventually('the end of the faults', isClear, RETRY_TIMEOUT_MS)
}

async function untilTaskSays(service: string, reason: RegExp): Promise<void> {
  await eventually(`a task of ${service} that says ${String(reason)}`, async () => {
    assert.match(await m1.docker('service', 'ps', '--no-trunc', '--format', '{{.Error}}', service), reason)
    return true
  })
}

const untilRunning = (service: string, count = 1): Promise<boolean> =>
  eventually(`${service} to run`, async () => (await listContainers(service)).length === count, RETRY_TIMEOUT_MS)

async function checkBystanders(): Promise<void> {
  const id = await untilServed('bystander')
  const name = `new${(deployments += 1)}`
  await Promise.all([w1.docker('kill', id), m1.docker('network', 'create', '--driver', 'overlay', name)])
  await create(name, w1, '--network', name, ...routed(name))
  await untilServed('bystander', id)
  await untilServed(name)
  await m1.docker('service', 'rm', name)
}

/** The names need DNS and the virtual IPs, the partner needs the tunnel, and the proxy of m1 needs the host's rules. */
async function checkVictim(id: string): Promise<void> {
  assert.ok((await listContainers('victim')).includes(id), 'the container of the victim runs')
  for (const target of ['partner', 'victim', `--header Host:bystander.test ${m1.address}`])
    await eventually(`the victim to reach ${target}`, () =>
      w1.docker('exec', id, 'sh', '-c', `busybox timeout 3 wget -qO- ${target}`),
    )
}

/** Makes the node compute everything again, without the results of its last process. */
async function restartWorker(): Promise<void> {
  await w1.killDaemon('SIGKILL')
  await w1.startDaemon()
}

function inject(points: readonly Point[], object?: string): Disposable {
  const injected = new DisposableStack()
  for (const point of points) injected.use(errors.inject(point, { host: 'w1', ...(object && { object }) }))
  return injected
}

for (const points of [['runner', 'store'], ['wait']] as const)
  test(`a task that fails in ${points.join(' and ')} keeps its container, and the others go on`, async () => {
    const id = await untilServed('victim')
    {
      using _ = inject(points, 'victim')
      await restartWorker()
      for (const point of points) await untilNamed(point)
      await checkBystanders()
      await checkVictim(id)
    }
    await untilNoFaults()
    await w1.docker('kill', id)
    await untilServed('victim', id)
  })

for (const points of [['network'], ['bridge', 'rules', 'entries', 'vips']] as const)
  test(`a network that fails in ${points.join(', ')} keeps working across a restart, and only its new tasks wait`, async () => {
    const id = await untilServed('victim')
    {
      using _ = inject(points, 'bad')
      await restartWorker()
      await untilNamed(points[0])
      await m1.docker('service', 'scale', '--detach', 'victim=2')
      await untilTaskSays('victim', /cannot set up network bad, because of a bug/)
      await checkBystanders()
      await checkVictim(id)
      assert.deepEqual(await listContainers('victim'), [id])
    }
    await untilRunning('victim', 2)
    await untilNoFaults()
    await m1.docker('service', 'scale', '--detach', 'victim=1')
    await untilRunning('victim')
  })

test('a new network that fails holds back only its own tasks, and can be removed', async () => {
  using _ = inject(['bridge'], 'doomed')
  await m1.docker('network', 'create', '--driver', 'overlay', 'doomed')
  await create('doomed', w1, '--network', 'doomed')
  await untilTaskSays('doomed', /cannot set up network doomed/)
  await untilNamed('bridge')
  await checkBystanders()
  await m1.docker('service', 'rm', 'doomed')
  await untilNoFaults()
})

test('a service whose names fail does not hold back the other services of its networks', async () => {
  {
    using _ = inject(['names'], 'late')
    await create('late', w1, '--network', 'good', ...routed('late'))
    await untilTaskSays('late', /cannot set up the addresses of the task's service/)
    await untilNamed('names')
    await checkBystanders()
  }
  await untilServed('late')
  await untilNoFaults()
  await m1.docker('service', 'rm', 'late')
})

test('a running service whose VIP and names fail after a restart keeps its VIP, and holds back no network', async () => {
  const id = await untilServed('victim')
  {
    using _ = inject(['targets', 'taskNames'], 'victim')
    await restartWorker()
    await eventually('the fault', async () => /affects service victim, in the network setup/.test(await readStatus()))
    await checkBystanders()
    await checkVictim(id)
  }
  await untilNoFaults()
})

test('a route that fails keeps following its tasks, and so do the others', async () => {
  {
    using _ = inject(['route'], 'victim')
    await checkBystanders()
    await untilNamed('route')
    const id = await untilServed('victim')
    await w1.docker('kill', id)
    await untilServed('victim', id)
  }
  await untilNoFaults()
})

test('a volume that fails holds back only its own task', async () => {
  {
    using _ = inject(['volume'], 'stuck')
    for (const name of ['stuck', 'fine']) await create(name, w1, '--mount', `source=${name},target=/data`)
    await untilNamed('volume')
    await untilRunning('fine')
    assert.deepEqual(await listContainers('stuck'), [])
  }
  await untilRunning('stuck')
  await untilNoFaults()
  await m1.docker('service', 'rm', 'stuck', 'fine')
})

const GUARDED_STACK = `
services:
  web:
    image: app:1
    stop_grace_period: 100ms
    volumes: ['data:/data']
    deploy: { placement: { constraints: [node.hostname==w1] }, restart_policy: { delay: 500ms } }
volumes: { data: {} }
`

for (const point of ['containment', 'userIds', 'restorePoint', 'secondServer', 'lease', 'thread'] as const)
  test(`a task does not start while ${point} throws`, async () => {
    const stack = point.toLowerCase()
    // An error for all containers would also fail the node's own probe, and the task would wait for the node.
    const objects: Partial<Record<Point, string>> = {
      userIds: stack,
      secondServer: stack,
      lease: 'true',
      thread: 'link.vxlan',
    }
    const events = ['events', '--since', String(Date.now() / 1_000), '--filter', 'event=start']
    users.write('compose.yaml', GUARDED_STACK)
    {
      using _ = inject([point], objects[point])
      await users.run('local', `essaim stack contain ${stack}; docker stack deploy --detach -c compose.yaml ${stack}`)
      await untilTaskSays(`${stack}_web`, new RegExp(`because of a bug in Essaim: .*injected error in ${point}`))
      await untilNamed(point)
      assert.doesNotMatch(await w1.docker(...events, '--until', String(Date.now() / 1_000)), new RegExp(`${stack}_web`))
    }
    await untilRunning(`${stack}_web`)
    await untilNoFaults()
    await m1.docker('stack', 'rm', stack)
    await untilRunning(`${stack}_web`, 0)
  })

// This comes last, because nothing retries that work, so its fault stays listed.
test('a service whose connections cannot be ended holds back no other, and can be removed', async () => {
  using _ = inject(['flows'], 'victim')
  const id = await untilServed('victim')
  await w1.docker('kill', id)
  await untilNamed('flows')
  await untilServed('victim', id)
  await m1.docker('service', 'rm', 'victim')
  await untilRunning('victim', 0)
  await checkBystanders()
})

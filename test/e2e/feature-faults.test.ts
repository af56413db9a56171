/** Injects bugs into the features of essaimd, into `status` and into whole processes, and watches a bystander. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { InjectedErrors } from '../kit/injected-errors.ts'
import { listProblems, statusSays } from '../kit/monitoring.ts'

const IMAGE = 'faults:1'
const METRICS = '127.0.0.1:9323'

const errors = InjectedErrors.build({
  start: { file: 'src/daemon/wiring/backups.ts', after: '    start() {' },
  // The loop's timer calls this.
  timer: { file: 'src/shared/base/reconcile-loop.ts', after: 'kick(): void {', object: 'this.#options.part' },
  round: { file: 'src/daemon/move-checks.ts', after: /function round\(.*\{/ },
  programmed: { file: 'src/worker/features/http-routes.ts', after: 'async programmed() {' },
  assigned: { file: 'src/worker/features/http-routes.ts', after: 'assigned(changes) {' },
  rejection: { file: 'src/worker/features/usage-reporter.ts', after: 'async #tick(): Promise<void> {' },
  report: { file: 'src/daemon/status/reports.ts', after: /async function listStrays.*\{/ },
  check: {
    file: 'src/manager/control/status/status.ts',
    after: /function toCheckedService.*\{/,
    object: 'service.spec.annotations.name',
  },
  call: { file: 'src/manager/control/payloads.ts', after: /async listSecrets\(.*\{/ },
  uncaught: { file: 'src/daemon/main.ts', after: "process.on('SIGHUP', () => {" },
  apply: { file: 'src/manager/store/store.ts', after: 'apply(index: number, data: Uint8Array): void {' },
})
let cluster: TestCluster
let m1: TestHost, w1: TestHost
let version = 0

const findBystander = (): Promise<string> => w1.docker('ps', '-q', '-f', 'name=bystander', '-f', `label=v=${version}`)

/** Updates a service on w1, kills its container, and resolves its name from the replacement. */
async function checkBystander(): Promise<void> {
  version += 1
  const flags = ['-d', '--update-failure-action', 'continue', '--container-label-add', `v=${version}`]
  await m1.docker('service', 'update', ...flags, 'bystander')
  const deployed = await eventually('the update of the bystander', async () => (await findBystander()) || undefined)
  await w1.docker('kill', deployed)
  await eventually('the bystander to heal, and to resolve its name', async () => {
    const healed = await findBystander()
    return healed !== deployed && (await w1.docker('exec', healed, 'wget', '-q', '-O', '-', 'http://bystander/')) !== ''
  })
}

async function untilNoProblems(): Promise<void> {
  await eventually('no problems', async () => {
    assert.deepEqual(await listProblems(m1), [])
    return true
  })
}

async function restart(host: TestHost): Promise<void> {
  await host.killDaemon('SIGTERM')
  await host.startDaemon()
}

const scrape = (host: TestHost): Promise<string> => host.host.run(['curl', '-s', `http://${METRICS}/metrics`])

before(async () => {
  const options = { name: 'e2feat', prefix: '198.18.180', flags: ['--metrics-addr', METRICS], product: errors.product }
  cluster = await TestCluster.start({ ...options, hosts: ['m1', 'w1'] })
  ;[m1, w1] = cluster.hosts as [TestHost, TestHost]
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE, [w1])
  await m1.docker('network', 'create', '-d', 'overlay', 'net')
  const flags = '-d --no-resolve-image --network net --restart-delay 0s --stop-grace-period 0s'.split(' ')
  await m1.docker('service', 'create', ...flags, '--constraint', 'node.hostname==w1', '--name', 'bystander', IMAGE)
})

after(async () => {
  using _ = errors
  await cluster[Symbol.asyncDispose]()
})

test("a bug in a feature's start, timer, loop, hook or report affects nothing else, and ends with its cause", async () => {
  {
    using injected = new DisposableStack()
    for (const name of ['start', 'round', 'programmed', 'report'] as const)
      injected.use(errors.inject(name, { host: 'w1' }))
    await restart(w1)
    injected.use(errors.inject('timer', { host: 'w1', object: 'cleanup of the log archive' }))
    const pid = await w1.daemonPid()
    await checkBystander()
    for (const [name, part] of [
      ['start', 'backups'],
      ['timer', 'log archive'],
      ['round', 'examination of tasks that may move'],
      ['programmed', 'HTTP routes'],
      ['report', 'report on stray data'],
    ])
      await statusSays(
        m1,
        new RegExp(`A bug in Essaim affects the ${part} on w1: TypeError: injected error in ${name}`),
      )
    assert.equal(await w1.daemonPid(), pid)
    assert.match(await scrape(w1), /^essaim_faults_total\{process="essaimd",part="backups"\} \d+$/m)
    assert.equal(w1.log().match(/injected error in start/g)?.length, 1)
  }
  await untilNoProblems()
})

test('a bug in the check of one service leaves the problems of the others in status', async () => {
  const unplaced = ['-d', '--no-resolve-image', '--constraint', 'node.hostname==nowhere']
  await m1.docker('service', 'create', ...unplaced, '--name', 'unplaced', IMAGE)
  {
    using _ = errors.inject('check', { object: 'bystander' })
    await statusSays(m1, /A bug in Essaim affects service bystander, in the check of services on m1: TypeError/)
    await statusSays(m1, /replicas-missing: Service unplaced runs 0 of 1/)
    assert.match(await scrape(m1), /^essaim_faults_total\{process="manager",part="check of services"\} \d+$/m)
  }
  await m1.docker('service', 'rm', 'unplaced')
  await untilNoProblems()
})

test('a bug in the handler of a call fails that call, and is reported', async () => {
  using _ = errors.inject('call')
  await assert.rejects(m1.docker('secret', 'ls'), /injected error in call/)
  await statusSays(m1, /the handling of calls on m1: TypeError: injected error in call/)
})

test('a bug in a hook on assignments, or in a promise that nobody awaits, stops no task', async () => {
  using _assigned = errors.inject('assigned', { host: 'w1' })
  using _rejection = errors.inject('rejection', { host: 'w1' })
  await checkBystander()
  await statusSays(m1, /the hooks of the HTTP routes on w1: TypeError/)
  await statusSays(m1, /the background work on w1: TypeError/)
})

test('an uncaught exception ends essaimd, and the next process reports it', async () => {
  const container = await findBystander()
  {
    using _ = errors.inject('uncaught', { host: 'w1' })
    await w1.killDaemon('SIGHUP')
  }
  await w1.startDaemon()
  await statusSays(m1, /the essaimd process on w1: it has crashed: TypeError: injected error in uncaught/)
  assert.equal(await findBystander(), container)
})

test('status shows the last error of the only manager while that crashes at each start', async () => {
  const crash = 'has crashed: TypeError: injected error in apply'
  {
    using _ = errors.inject('apply')
    await m1.tryDocker('network', 'create', '-d', 'overlay', 'trigger')
    await statusSays(
      m1,
      new RegExp(`no-majority: Manager m1 does not work; containers keep running: its process ${crash}`),
    )
    await statusSays(m1, new RegExp(`internal-fault: A bug in Essaim affects the manager process on m1: it ${crash}`))
  }
  await eventually('the manager to serve', () => m1.docker('node', 'ls'))
  await checkBystander()
  await statusSays(m1, new RegExp(`the manager process on m1: it ${crash}`))
})

/** What a cluster does and says when a node kills for lack of memory. See also test/kit/memory-survivors.ts. */
// Runs alone: a node must get the CPU in time to react to the use of memory.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { after, afterEach, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { TestCluster, eventually, runCommand, type TestHost } from '../kit/cluster.ts'
import { memoryForContainers } from '../kit/greedy.ts'
import {
  assertUnharmed,
  BURST,
  createScript,
  findContainer,
  holding,
  leaking,
  MEMORY_IMAGE,
  SETTLE_MS,
  trigger,
  UNTIL_TRIGGERED,
  untilFailed,
  untilReported,
} from '../kit/memory-users.ts'

const GROWN = /^killed, because its node ran out of memory after the service had grown by \d+ MiB/
const BUILD_KILLED = /the build was killed, .* builds and previews go first/

let cluster: TestCluster
let m1: TestHost
let w1: TestHost
const containers = new Map<string, string>()
const idOf = (service: string): string => containers.get(service) ?? ''

async function start(name: string, script: string, ...flags: readonly string[]): Promise<void> {
  await createScript(m1, name, script, ...flags)
  containers.set(name, await findContainer(m1, name))
}

/** Builds an image on the worker with one step that runs the script. Returns the client's standard error. */
async function build(script: string): Promise<string> {
  const dockerfile = `FROM ${MEMORY_IMAGE}\nRUN ${script}`
  const command = `echo '${dockerfile}' | DOCKER_BUILDKIT=0 docker -H unix://${w1.socket} build --force-rm -`
  return (await runCommand('sh', ['-c', command])).stderr
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2kills', hosts: ['m1', 'w1'], flags: memoryForContainers(400) })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await cluster.formSwarm(['m1'], ['--availability=drain'])
  await cluster.importDemoImage(MEMORY_IMAGE)
  await Promise.all([
    start('database', holding(200), '--mount=source=data,target=/data'),
    start('web', holding(40)),
    start('offline', leaking(0.5)),
  ])
  await delay(SETTLE_MS)
})
after(async () => cluster[Symbol.asyncDispose]())

afterEach(() => assertUnharmed(w1, idOf('database')))

test('a script in exec dies alone, and status and history name it, its service and its growth', async () => {
  await assert.rejects(w1.docker('exec', idOf('web'), 'sh', '-c', BURST), /137/)
  assert.match(await w1.docker('top', idOf('web')), /dd if=/)
  const sentence = /The process busybox of service web was killed, because [^"]* had grown by 1\d\d MiB/
  for (const path of ['/status', '/history']) await untilReported(m1, path, sentence)
  await untilReported(m1, '/status', /Look for a leak[^}]*--limit-memory SIZE web/)
})

test('a build that does not fit is killed, and says so', async () => {
  assert.match(await build(holding(200)), BUILD_KILLED)
})

test('a build is killed as a whole if the kernel ends its burst between two checks', async () => {
  const errors = build(`${UNTIL_TRIGGERED}; ${holding(200)}`)
  const step = await eventually('the container of the build', async () => {
    const running = (await w1.docker('ps', '--quiet', '--no-trunc')).split('\n')
    return running.find((id) => ![...containers.values()].includes(id))
  })
  await eventually('its script', async () => (await w1.docker('top', step)).includes(UNTIL_TRIGGERED))
  const root = `/proc/${await w1.docker('inspect', '--format={{.State.Pid}}', step)}/root`
  const daemonPid = await w1.daemonPid()
  process.kill(daemonPid, 'SIGSTOP')
  try {
    writeFileSync(`${root}/go`, '')
    const events = `cd ${root}/sys/fs/cgroup; cat memory.events memory/memory.oom_control`
    await eventually("the kernel's kill", async () =>
      /^oom_kill [1-9]/m.test((await runCommand('sh', ['-c', events])).stdout),
    )
  } finally {
    process.kill(daemonPid, 'SIGCONT')
  }
  assert.match(await errors, BUILD_KILLED)
})

test('a plain container that fills the node is killed before a larger task', async () => {
  await assert.rejects(w1.docker('run', '--name=plain', MEMORY_IMAGE, 'sh', '-c', BURST), /137/)
  await untilReported(m1, '/status', /outside services ran out of memory: plain/)
})

test('a node kills without managers, also after essaimd was killed', async () => {
  await m1.killDaemon('SIGTERM')
  await w1.killDaemon('SIGKILL')
  await w1.startDaemon()
  await trigger(w1, idOf('offline'))
  await eventually('the kill', async () =>
    GROWN.test(await w1.docker('inspect', '--format={{.State.Error}}', idOf('offline'))),
  )
  await m1.startDaemon()
  assert.match(await untilFailed(m1, 'offline'), GROWN)
  await untilReported(m1, '/history', /A task of offline was killed, because/)
})

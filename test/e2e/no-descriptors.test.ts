/** A node that cannot open files does not know whether its containers run. It must not take them for dead. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { identify } from '../../src/shared/base/process-identity.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'

const TIMEOUT_MS = 60_000
const SLEEPER = ['--stop-signal', 'KILL', '--entrypoint', 'busybox', 'demo:1', 'sleep', '1000']

async function denyDescriptors(host: TestHost): Promise<Disposable> {
  const target = `--pid=${await host.daemonPid()}`
  const prlimit = (...args: readonly string[]) => execFileSync('prlimit', [target, ...args], { encoding: 'utf8' })
  const limit = prlimit('--nofile', '--output=SOFT', '--noheadings').trim()
  prlimit('--nofile=3:')
  return { [Symbol.dispose]: () => void prlimit(`--nofile=${limit}:`) }
}

const untilLogged = (host: TestHost, message: string) =>
  eventually(message, async () => host.log().includes(message), TIMEOUT_MS)

test('without file descriptors, containers keep running, and a task that must stop is stopped later', async () => {
  await using cluster = await TestCluster.start({ name: 'nofd', prefix: '198.18.100', hosts: ['m1', 'w1'] })
  await cluster.formSwarm(['m1'])
  const [manager, worker] = cluster.hosts as [TestHost, TestHost]
  await cluster.importDemoImage('demo:1', cluster.hosts)
  const onWorker = ['--detach', '--no-healthcheck', '--constraint', 'node.role==worker']
  for (const name of ['kept', 'stopped'])
    await manager.docker('service', 'create', '--name', name, ...onWorker, ...SLEEPER)
  await worker.docker('run', '--detach', '--no-healthcheck', '--name', 'plain', ...SLEEPER)
  const readPid = async (name: string): Promise<number> => {
    const id = await worker.docker('ps', '--quiet', '--filter', `name=${name}`)
    return Number(await worker.docker('inspect', '--format', '{{.State.Pid}}', id.trim()))
  }
  await eventually('both tasks', async () => !(await manager.docker('service', 'ls')).includes('0/1'), TIMEOUT_MS)
  const [kept, plain, stopped] = await Promise.all([readPid('kept'), readPid('plain'), readPid('stopped')])

  {
    using _denied = await denyDescriptors(worker)
    await untilLogged(worker, 'cannot check whether a container has ended')
    await manager.docker('service', 'scale', '--detach', 'stopped=0')
    await untilLogged(worker, 'cannot stop a task yet')
  }

  await eventually('the task to end', async () => identify(stopped) === undefined, TIMEOUT_MS)
  assert.equal(await readPid('kept'), kept)
  assert.equal(await readPid('plain'), plain)
})

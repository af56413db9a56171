/** essaimd is stopped while a fake `systemctl` reports a shutdown. Then the machine boots, which empties /run. */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { ContainerInspect } from '../../../src/shared/api-types/containers.ts'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('s')
const daemon = machine.daemon()
/** This directory shows that systemd runs. The real `systemctl` is never called. */
const SYSTEMD = '/run/systemd/system'
const isOurs = !existsSync(SYSTEMD)
const programs = join(machine.directory, 'programs')
const env = { PATH: `${programs}:${process.env['PATH'] ?? ''}` }

/** Prints a message when it is stopped. The first process of a container only gets signals that it handles. */
const ENDS_ON_SIGNAL = ['sh', '-c', 'trap "sleep 0.3; echo goodbye; exit 0" TERM; while true; do sleep 0.1; done']
const DEAF = ['sleep', '1000']

before(async () => {
  mkdirSync(SYSTEMD, { recursive: true })
  mkdirSync(programs)
  await daemon.start({ env })
  await daemon.importBox(['sh', 'sleep', 'cat'])
})
after(async () => {
  await machine.remove()
  if (isOurs) rmSync('/run/systemd', { recursive: true })
})

function systemSays(state: string): void {
  writeFileSync(join(programs, 'systemctl'), `#!/bin/sh\n[ "$*" = is-system-running ] && echo ${state}\nexit 1\n`, {
    mode: 0o755,
  })
}

async function run(
  name: string,
  command: readonly string[],
  policy: string,
  config: object = {},
  hostConfig: object = {},
): Promise<void> {
  const created = await daemon.call('POST', `/containers/create?name=${name}`, {
    Image: 'box:1',
    Cmd: command,
    ...config,
    HostConfig: { RestartPolicy: { Name: policy }, ...hostConfig },
  })
  assert.equal(created.status, 201, created.text)
  assert.equal((await daemon.call('POST', `/containers/${name}/start`)).status, 204)
}

const stateOf = async (name: string): Promise<ContainerInspect['State']> =>
  (await daemon.call('GET', `/containers/${name}/json`)).json<ContainerInspect>().State

test('containers end with the machine, and start again with it as their restart policies say', async () => {
  await run('polite', ENDS_ON_SIGNAL, 'unless-stopped')
  await run('deaf', DEAF, 'always', { StopTimeout: 1 })
  await run('paused', DEAF, 'on-failure', { StopTimeout: 0 })
  await run('plain', ENDS_ON_SIGNAL, 'no')
  await run('passing', DEAF, 'no', { StopTimeout: 0 }, { AutoRemove: true })
  await run('stopped', DEAF, 'unless-stopped', { StopTimeout: 0 })
  await daemon.call('POST', '/containers/stopped/stop')
  await daemon.call('POST', '/containers/paused/pause')
  const names = ['polite', 'deaf', 'paused', 'plain', 'passing']
  const pids = await Promise.all(names.map(async (name) => (await stateOf(name)).Pid))
  const running = (): readonly string[] => names.filter((_, at) => existsSync(`/proc/${String(pids[at])}`))

  systemSays('degraded')
  assert.equal(await daemon.end(), 0)
  assert.deepEqual(running(), names)

  await daemon.start({ env })
  systemSays('stopping')
  assert.equal(await daemon.end(), 0)
  assert.deepEqual(running(), [])

  rmSync(join(daemon.directory, 'exec'), { recursive: true })
  await daemon.start({ env })
  await eventually('the containers to start', async () =>
    (await Promise.all(['polite', 'deaf', 'paused'].map(stateOf))).every(({ Running }) => Running),
  )
  assert.match((await daemon.call('GET', '/containers/polite/logs?stdout=1')).text, /goodbye/)
  const { Status: status, ExitCode: exitCode } = await stateOf('plain')
  assert.deepEqual([status, exitCode], ['exited', 0])
  assert.equal((await stateOf('stopped')).Status, 'exited')
  assert.equal((await daemon.call('GET', '/containers/passing/json')).status, 404)
})

test('a container that is already stopping gets no second stop signal', async () => {
  const readLog = async (): Promise<string> => (await daemon.call('GET', '/containers/slow/logs?stdout=1')).text
  await run('slow', ['sh', '-c', 'trap "echo signal" TERM; echo up; while true; do sleep 0.1; done'], 'no', {
    StopTimeout: 1,
  })
  await eventually('the trap', async () => (await readLog()).includes('up'))
  const stopping = Promise.allSettled([daemon.call('POST', '/containers/slow/stop?t=600')])
  await eventually('the first signal', async () => (await readLog()).includes('signal'))
  systemSays('stopping')
  assert.equal(await daemon.end(), 0)
  await stopping
  await daemon.start({ env })
  assert.equal((await stateOf('slow')).Status, 'exited')
  assert.deepEqual((await readLog()).match(/signal/g), ['signal'])
})

/** What essaimd does when its manager process cannot be started, or is slow. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { identify } from '../../../src/shared/base/process-identity.ts'
import type { ManagerConfiguration } from '../../../src/daemon/manager/configuration.ts'
import { managerProgramDigest } from '../../../src/daemon/manager/launch.ts'
import { ManagerSupervisor } from '../../../src/daemon/manager/supervisor.ts'
import { createFaults } from '../../kit/basics.ts'
import { eventually } from '../../kit/cluster.ts'
import { LocalServer } from '../../../src/manager/rpc/index.ts'
import { LocalManagerService, ManagerState } from '../../../proto/gen/local.ts'

test('a manager process that cannot be launched is retried, and reports why', async (context) => {
  const directory = mkdtempSync('/tmp/essaim-supervisor-')
  context.after(() => rmSync(directory, { recursive: true, force: true }))
  const stateDir = join(directory, 'swarm')
  mkdirSync(stateDir)
  const supervisor = new ManagerSupervisor(
    { clock: systemClock(), logger: silentLogger, faults: createFaults() },
    { execRoot: join(directory, 'run'), logFile: join(directory, 'missing/manager.log') },
  )
  await supervisor.start({ stateDir } as ManagerConfiguration)
  await eventually('the failure', async () => supervisor.failure !== '')
  assert.match(supervisor.failure, /missing\/manager\.log: no such file/)
  // Stopping rejects all waits for the process. An unhandled rejection would crash essaimd.
  await supervisor.stop({ transferLeadership: false })
})

test('a manager process that takes seconds to respond is adopted, not killed', async (context) => {
  const directory = mkdtempSync('/tmp/essaim-supervisor-')
  context.after(() => rmSync(directory, { recursive: true, force: true }))
  const manager = spawn('sleep', ['1000'])
  context.after(() => manager.kill('SIGKILL'))
  const pid = manager.pid ?? 0
  writeFileSync(ManagerSupervisor.pidFile(directory), JSON.stringify(identify(pid)))
  const server = new LocalServer(
    { logger: silentLogger, faults: createFaults() },
    { socketPath: ManagerSupervisor.socketPath(directory) },
  )
  const slowResponse = async (): Promise<ManagerState> => {
    await new Promise((resolve) => setTimeout(resolve, 3_000))
    return ManagerState.fromPartial({ pid, program: managerProgramDigest() })
  }
  const { getState } = LocalManagerService
  server.add([{ definition: { getState }, handlers: { getState: slowResponse } }])
  await server.start()
  context.after(() => server.stop())
  const supervisor = new ManagerSupervisor(
    { clock: systemClock(), logger: silentLogger, faults: createFaults() },
    { execRoot: directory, logFile: join(directory, 'manager.log') },
  )
  await supervisor.start({ stateDir: directory } as ManagerConfiguration)
  await eventually('the adoption', async () => supervisor.pid !== undefined)
  await supervisor.detach()
  assert.equal(supervisor.pid, pid)
  assert.equal(manager.signalCode, null)
})

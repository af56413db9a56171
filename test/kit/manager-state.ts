/** Reads the state of a host's manager process over its local socket. */
import { readFileSync } from 'node:fs'
import { LocalManagerService, type ManagerState } from '../../proto/gen/local.ts'
import { callUnary, openLocalChannel } from '../../src/manager/rpc/index.ts'
import { eventually, type TestHost } from './cluster.ts'

const CALL_TIMEOUT_MS = 2_000

/** Returns the manager's state. Rejects if no manager process responds. */
export async function managerState({ host }: TestHost): Promise<ManagerState> {
  const channel = openLocalChannel(`/proc/${host.pid}/root/run/essaimd/manager.sock`)
  try {
    return await callUnary(channel, LocalManagerService.getState, {}, { timeoutMs: CALL_TIMEOUT_MS })
  } finally {
    channel.close()
  }
}

/** Waits for a leader among `hosts`, and returns it. */
export function leaderAmong(hosts: readonly TestHost[]): Promise<TestHost> {
  return eventually('a leader', async () => {
    const states = await Promise.all(hosts.map((host) => managerState(host).catch(() => undefined)))
    return hosts.find((_, index) => states[index]?.leader === true)
  })
}

/** Kills only the manager process of a host. Returns its pid. */
export async function killManager(host: TestHost): Promise<number> {
  const { pid } = await managerState(host)
  process.kill(pid, 'SIGKILL')
  return pid
}

export interface LogLine {
  readonly msg: string
  readonly [fact: string]: unknown
}

/** Returns the log of essaimd. For the manager's log, pass `managerLogFile(host)`. */
export function logLines(host: TestHost, file = host.logFile): readonly LogLine[] {
  return readFileSync(file, 'utf8')
    .split('\n')
    .filter((line) => line.startsWith('{'))
    .map((line) => JSON.parse(line) as LogLine)
}

export const managerLogFile = (host: TestHost): string => `${host.dataRoot}/manager.log`

/**
 * Fails chosen system calls of real processes, with ptrace. Needs root and x86-64.
 *
 *     await using faults = await injectFaults([await host.daemonPid()], [{ match: / open .*layer\.json$/ }])
 *     await host.tryDocker('run', '--rm', 'demo', 'true')
 *     assert.equal((await faults.stop()).length, 1)
 *
 * A rule sees each call as `PROGRAM CALL SUBJECT`. system-calls.ts lists the calls:
 *
 *     essaimd open /tmp/m1/data/volumes/db/volume.json
 *     essaimd execve /usr/bin/crun --root /run/essaimd/crun delete 4f1c…
 *     manager fsync /tmp/m1/data/swarm/raft
 *
 * The injector follows threads, and new processes that run a script of `dist`. Containers and other programs are not
 * affected. A process can have only one injector at a time, and SIGSTOP does not stop it meanwhile.
 */
import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { serialize } from 'node:v8'
import { COMPILE_CACHE } from '../compile-cache.ts'
import type { ErrorName } from './system-calls.ts'
import type { Order } from './tracer.ts'

/** Options for tests that inject faults. */
export const NEEDS_INJECTOR = { skip: process.arch !== 'x64' && 'the fault injector needs x86-64' }

export interface FaultRule {
  readonly match: RegExp
  /** Limits the rule to one system call. That is faster, because the others need no description. */
  readonly call?: string
  /** Defaults to the call's error in system-calls.ts. */
  readonly error?: ErrorName
  /** The number of matching calls that succeed before the first failure. */
  readonly skip?: number
  /** The number of failures. Defaults to 1, unless `forMs` is set. With `Infinity`, calls fail until `stop`. */
  readonly times?: number
  /** Calls fail for this long after the first failure. */
  readonly forMs?: number
  /** Replaces `match` after the first failure. */
  readonly spreadsTo?: RegExp
}

export interface Injector extends AsyncDisposable {
  /** The calls that have failed so far. */
  readonly failed: readonly string[]
  /** All calls so far, if there are no rules. */
  readonly passed: readonly string[]
  /** Resolves when the rules are used up, or all processes have exited. */
  readonly ended: Promise<unknown>
  /** Ends the faults, and returns the calls that have failed. */
  stop(): Promise<readonly string[]>
}

/** Applies rules to running Node.js processes. Without rules, it only lists their calls. */
export async function injectFaults(pids: readonly number[], rules: readonly FaultRule[]): Promise<Injector> {
  const order = serialize({ pids, rules } satisfies Order).toString('base64')
  const tracer = spawn(process.execPath, [join(import.meta.dirname, 'tracer.ts'), order], {
    stdio: ['ignore', 'pipe', 'inherit'],
    env: { NODE_COMPILE_CACHE: COMPILE_CACHE },
  })
  const failed: string[] = []
  const passed: string[] = []
  const lines = createInterface({ input: tracer.stdout }).on('line', (line) => {
    const call = line.slice(line.indexOf(' ') + 1)
    if (line.startsWith('failed ')) failed.push(call)
    if (line.startsWith('passed ')) passed.push(call)
  })
  const ended = once(tracer, 'close')
  const requireHealthy = (): void => assert.equal(tracer.exitCode ?? 0, 0, 'the fault injector has crashed')
  await Promise.race([once(lines, 'line'), ended])
  requireHealthy()
  const stop = async (): Promise<readonly string[]> => {
    tracer.kill('SIGKILL')
    await ended
    requireHealthy()
    return failed
  }
  return { failed, passed, ended, stop, [Symbol.asyncDispose]: () => stop().then(() => undefined) }
}

/**
 * Applies rules to the startup of a process. Call it right after the spawn, without an `await` in between:
 *
 *     const started = host.startDaemon()
 *     await using faults = await injectAtStartup(host.daemon, rules)
 *     await started
 *
 * @param otherPids running processes that get the same rules
 */
export async function injectAtStartup(
  child: ChildProcess | undefined,
  rules: readonly FaultRule[],
  otherPids: readonly number[] = [],
): Promise<Injector> {
  assert(child?.pid !== undefined, 'the process has not been spawned')
  child.kill('SIGSTOP')
  try {
    return await injectFaults([child.pid, ...otherPids], rules)
  } finally {
    child.kill('SIGCONT')
  }
}

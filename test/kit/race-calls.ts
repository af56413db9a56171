/** Random Engine API calls on a few containers, with the statuses that Docker documents. Used to find races. */
import { randomUUID } from 'node:crypto'
import { request } from 'node:http'
import type { Random } from '../../src/shared/base/random.ts'
import { TAR_END, tarHeader, tarPadding } from '../../src/shared/tar/writer.ts'

export const RACE_IMAGE = 'box:1'
export const RACE_NETWORKS = ['racing1', 'racing2'] as const
export const RACE_VOLUMES = ['racing-data', 'racing-more'] as const
/** Few names, so that clients collide. */
const NAMES = ['race-a', 'race-b', 'race-c'] as const
/** Long enough for every call on a machine with a load of 20. */
const RESPONSE_TIMEOUT_MS = 90_000

export interface RaceCall {
  readonly what: string
  readonly method: string
  readonly path: string
  readonly body?: unknown
  /** The allowed statuses: those that Docker documents, and 409 for a container in the wrong state. */
  readonly statuses: readonly number[]
  /** The client disconnects after this time. */
  readonly leavesAfterMs?: number
  /** The response may be truncated, because its object can be removed meanwhile. */
  readonly mayBeCut?: boolean
  /** For an exec: returns the next call, given the id from the response. */
  readonly then?: (id: string) => RaceCall
}

type Maker = (random: Random) => RaceCall

function pick<T>(random: Random, choices: readonly [T, ...T[]]): T {
  return choices[random.below(choices.length)] ?? choices[0]
}

const container = (random: Random): string => `/containers/${pick(random, NAMES)}`

function create(random: Random): RaceCall {
  const network = pick<string>(random, ['none', 'bridge', ...RACE_NETWORKS])
  const autoRemove = random.below(4) === 0
  const policy = autoRemove ? 'no' : pick(random, ['no', 'no', 'no', 'on-failure', 'unless-stopped'])
  const command = pick(random, [
    ['sleep', '1000'],
    ['sleep', '1000'],
    ['true'],
    ['sh', '-c', 'sleep 0.1; exit 3'],
    ['sh', '-c', 'trap "exit 4" TERM; while true; do echo on; sleep 0.02; done'],
  ])
  const body = {
    Image: RACE_IMAGE,
    Cmd: command,
    ...(random.below(3) === 0 ? { Volumes: { '/anonymous': {} } } : {}),
    ...(random.below(4) === 0
      ? { Healthcheck: { Test: ['CMD', 'true'], Interval: 30_000_000, Timeout: 1_000_000_000, Retries: 1 } }
      : {}),
    HostConfig: {
      NetworkMode: network,
      AutoRemove: autoRemove,
      RestartPolicy: { Name: policy },
      ...(random.below(2) === 0 ? { Binds: [`${pick(random, RACE_VOLUMES)}:/data`] } : {}),
    },
  }
  return {
    what: 'create',
    method: 'POST',
    path: `/containers/create?name=${pick(random, NAMES)}`,
    body,
    statuses: [201, 400, 404, 409],
  }
}

function exec(random: Random): RaceCall {
  const Cmd = pick(random, [['true'], ['sleep', '0.1'], ['sleep', '1000'], ['missing']])
  const detached = random.below(2) === 0
  const start = (id: string): RaceCall => ({
    what: `exec start ${Cmd.join(' ')}`,
    method: 'POST',
    path: `/exec/${id}/start`,
    body: { Detach: detached, Tty: false },
    statuses: [200, 400, 404, 409],
    ...(detached ? {} : { leavesAfterMs: 300 }),
  })
  return {
    what: 'exec create',
    method: 'POST',
    path: `${container(random)}/exec`,
    body: { Cmd, AttachStdout: !detached },
    statuses: [201, 404, 409],
    then: start,
  }
}

function networkOf(change: 'connect' | 'disconnect'): Maker {
  return (random) => ({
    what: change,
    method: 'POST',
    path: `/networks/${pick(random, RACE_NETWORKS)}/${change}`,
    body: { Container: pick(random, NAMES) },
    statuses: [200, 400, 403, 404, 409],
  })
}

function archive(): Buffer {
  const content = Buffer.from(randomUUID())
  return Buffer.concat([
    tarHeader({ path: 'copied', type: 'file', size: content.length, mode: 0o644, mtimeSeconds: 0 }),
    content,
    tarPadding(content.length),
    TAR_END,
  ])
}

const simple = (
  what: string,
  method: string,
  suffix: string,
  statuses: readonly number[],
  rest: Partial<RaceCall> = {},
): Maker => {
  return (random) => ({ what, method, path: `${container(random)}${suffix}`, statuses, ...rest })
}
const whole = (what: string, method: string, path: string, statuses: readonly number[], body?: unknown): Maker => {
  return () => ({ what, method, path, statuses, ...(body === undefined ? {} : { body }) })
}

/** The calls with their weights. */
const CALLS: readonly (readonly [number, Maker])[] = [
  [14, create],
  [14, simple('start', 'POST', '/start', [204, 304, 400, 403, 404, 409])],
  [5, simple('stop', 'POST', '/stop?t=0', [204, 304, 404])],
  [2, simple('stop in a second', 'POST', '/stop?t=1', [204, 304, 404])],
  [4, simple('restart', 'POST', '/restart?t=0', [204, 400, 403, 404, 409])],
  [4, simple('kill', 'POST', '/kill', [204, 404, 409])],
  [2, simple('signal', 'POST', '/kill?signal=USR1', [204, 404, 409])],
  [4, simple('rm', 'DELETE', '', [204, 404, 409])],
  [5, simple('rm --force', 'DELETE', '?force=1', [204, 404, 409])],
  [3, simple('rm --force --volumes', 'DELETE', '?force=1&v=1', [204, 404, 409])],
  [4, simple('pause', 'POST', '/pause', [204, 404, 409])],
  [4, simple('unpause', 'POST', '/unpause', [204, 404, 409])],
  [
    4,
    (random) => ({
      what: 'rename',
      method: 'POST',
      path: `${container(random)}/rename?name=${pick(random, NAMES)}`,
      statuses: [204, 400, 404, 409],
    }),
  ],
  [10, exec],
  [
    3,
    simple('update', 'POST', '/update', [200, 400, 404, 409], {
      body: { CpuShares: 512, RestartPolicy: { Name: 'no' } },
    }),
  ],
  [5, networkOf('connect')],
  [5, networkOf('disconnect')],
  [3, simple('wait', 'POST', '/wait?condition=next-exit', [200, 404], { leavesAfterMs: 200 })],
  [2, simple('wait for the removal', 'POST', '/wait?condition=removed', [200, 404], { leavesAfterMs: 200 })],
  [3, simple('logs --follow', 'GET', '/logs?stdout=1&follow=1', [200, 404], { leavesAfterMs: 200 })],
  [2, simple('attach', 'POST', '/attach?stream=1&stdout=1', [200, 404, 409], { leavesAfterMs: 200 })],
  [3, simple('inspect', 'GET', '/json?size=1', [200, 404])],
  [2, simple('top', 'GET', '/top', [200, 404, 409])],
  [1, simple('stats', 'GET', '/stats?stream=0&one-shot=1', [200, 404])],
  [2, simple('diff', 'GET', '/changes', [200, 404])],
  [1, simple('export', 'GET', '/export', [200, 404], { leavesAfterMs: 100, mayBeCut: true })],
  [
    3,
    (random) => ({
      what: 'copy in',
      method: 'PUT',
      path: `${container(random)}/archive?path=/tmp`,
      body: archive(),
      statuses: [200, 404, 409],
    }),
  ],
  [2, simple('copy out', 'GET', '/archive?path=/bin/busybox', [200, 404, 409], { mayBeCut: true })],
  [3, whole('ps', 'GET', '/containers/json?all=1&size=1', [200])],
  [2, whole('prune', 'POST', '/containers/prune', [200])],
  [1, whole('image rm', 'DELETE', `/images/${RACE_IMAGE}`, [200, 404, 409])],
  [1, whole('image tag', 'POST', '/images/box:kept/tag?repo=box&tag=1', [201])],
  [
    2,
    (random) => ({
      what: 'volume rm',
      method: 'DELETE',
      path: `/volumes/${pick(random, RACE_VOLUMES)}`,
      statuses: [204, 404, 409],
    }),
  ],
  [1, whole('volume prune', 'POST', '/volumes/prune?filters={"all":["true"]}', [200])],
  [
    1,
    (random) => ({
      what: 'network rm',
      method: 'DELETE',
      path: `/networks/${pick(random, RACE_NETWORKS)}`,
      statuses: [204, 403, 404, 409],
    }),
  ],
  [
    2,
    (random) => ({
      what: 'network create',
      method: 'POST',
      path: '/networks/create',
      body: { Name: pick(random, RACE_NETWORKS), Driver: 'bridge' },
      statuses: [201, 409],
    }),
  ],
]
const TOTAL = CALLS.reduce((sum, [weight]) => sum + weight, 0)

export function drawCall(random: Random): RaceCall {
  let left = random.below(TOTAL)
  for (const [weight, make] of CALLS) {
    left -= weight
    if (left < 0) return make(random)
  }
  return create(random)
}

export interface RaceResponse {
  /** Undefined if the client disconnected first. */
  readonly status: number | undefined
  readonly text: string
}

/** Rejects if the connection breaks or the call times out. */
export function send(socket: string, call: RaceCall): Promise<RaceResponse> {
  const data =
    call.body === undefined
      ? undefined
      : Buffer.isBuffer(call.body)
        ? call.body
        : Buffer.from(JSON.stringify(call.body))
  const headers =
    data === undefined
      ? {}
      : {
          'Content-Type': Buffer.isBuffer(call.body) ? 'application/x-tar' : 'application/json',
          'Content-Length': data.length,
        }
  return new Promise((resolve, reject) => {
    let status: number | undefined
    let text = ''
    const end = (): void => {
      clearTimeout(timer)
      resolve({ status, text })
    }
    const sent = request(
      { socketPath: socket, method: call.method, path: `/v1.50${call.path}`, headers, agent: false },
      (response) => {
        status = response.statusCode
        response.on('data', (chunk: Buffer) => {
          if (text.length < 2_000) text += chunk.toString('latin1')
        })
        response.on('end', end)
        response.on('error', (error) => {
          if (call.mayBeCut) end()
          else
            reject(
              new Error(
                `the response to ${call.what} (${call.method} ${call.path}), ${String(status)}, was cut: ${error.message}`,
              ),
            )
        })
      },
    )
    const timer = setTimeout(() => {
      if (call.leavesAfterMs !== undefined) end()
      else
        reject(
          new Error(
            `the response to ${call.what} (${call.method} ${call.path}) did not end within ${RESPONSE_TIMEOUT_MS} ms`,
          ),
        )
      sent.destroy()
    }, call.leavesAfterMs ?? RESPONSE_TIMEOUT_MS)
    sent.on('error', (error) => {
      clearTimeout(timer)
      reject(error)
    })
    sent.end(data)
  })
}

/**
 * Several clients make random concurrent calls on a few containers. Every status must be one that Docker documents. At
 * the end, the API and the kernel must agree, and nothing may be left.
 *
 * `ESSAIM_TEST_SEED` chooses other calls, and `ESSAIM_RACE_CALLS` their number.
 */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { seededRandom } from '../../src/shared/base/random.ts'
import type { ContainerInspect, ContainerSummary } from '../../src/shared/api-types/containers.ts'
import { eventually } from '../kit/cluster.ts'
import { drawCall, RACE_NETWORKS, RACE_VOLUMES, send, type RaceCall } from '../kit/race-calls.ts'
import { Machine } from '../kit/daemon-under-test.ts'

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 2_611)
const CLIENTS = 5
const CALLS_EACH = Number(process.env['ESSAIM_RACE_CALLS'] ?? 60)
const KILLS = Number(process.env['ESSAIM_RACE_KILLS'] ?? 4)
/** Long enough that some containers exist. */
const LEAST_LIFE_MS = 300
const MORE_LIFE_MS = 1_500
const AGAIN = `run it again with ESSAIM_TEST_SEED=${SEED}`

const machine = new Machine('r')
const daemon = machine.daemon()

before(async () => {
  await daemon.start()
  await daemon.importBox(['sh', 'sleep', 'true', 'echo'])
  assert.equal((await daemon.call('POST', '/images/box:1/tag?repo=box&tag=kept')).status, 201)
})
after(() => machine.remove())

/** Makes one client's calls in sequence. @returns the failures */
async function client(
  number: number,
  calls: number,
  seed: number,
  mayBreak: () => boolean,
): Promise<readonly string[]> {
  const random = seededRandom(seed * 1_000 + number)
  const wrong: string[] = []
  const ask = async (call: RaceCall): Promise<void> => {
    const { status, text } = await send(daemon.socket, call)
    if (status !== undefined && !call.statuses.includes(status))
      wrong.push(`${call.what} (${call.method} ${call.path}) got status ${status}: ${text.slice(0, 500)}`)
    if (call.then !== undefined && status === 201)
      await ask(call.then((JSON.parse(text) as { readonly Id: string }).Id))
  }
  for (let each = 0; each < calls && !mayBreak(); each += 1) {
    try {
      await ask(drawCall(random))
    } catch (error) {
      if (!mayBreak()) wrong.push(error instanceof Error ? error.message : String(error))
    }
  }
  return wrong
}

async function clients(calls: number, seed: number, mayBreak = (): boolean => false): Promise<void> {
  const wrong = await Promise.all(Array.from({ length: CLIENTS }, (_, number) => client(number, calls, seed, mayBreak)))
  assert.deepEqual(wrong.flat(), [], `${AGAIN}; the daemon said: ${daemon.stderr.slice(-3_000)}`)
}

function isThere(pid: number): boolean {
  try {
    // A zombie process does not count as a running container.
    return !/^State:\s+[ZX]/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'))
  } catch {
    return false
  }
}

/** Returns the differences between `ps`, `inspect` and the kernel. */
async function disagreements(): Promise<readonly string[]> {
  const listed = (await daemon.call('GET', '/v1.50/containers/json?all=1')).json<ContainerSummary[]>()
  const found: string[] = []
  for (const { Id, State } of listed) {
    const response = await daemon.call('GET', `/v1.50/containers/${Id}/json`)
    if (response.status !== 200) {
      found.push(`${Id} is listed and not there`)
      continue
    }
    const inspected = response.json<ContainerInspect>().State
    if (inspected.Status !== State) found.push(`${Id} is ${State} and ${inspected.Status}`)
    const runs = inspected.Running && !inspected.Restarting
    if (runs !== (inspected.Pid > 0 && isThere(inspected.Pid)))
      found.push(`${Id} is ${inspected.Status} with process ${inspected.Pid}`)
    if (!runs && cgroupsOf(Id).length > 0) found.push(`${Id} is ${inspected.Status} and has a cgroup`)
  }
  return found
}

function cgroupsOf(id: string): readonly string[] {
  return readdirSync('/sys/fs/cgroup')
    .map((controller) => join('/sys/fs/cgroup', controller, machine.name, id))
    .filter((path) => existsSync(path))
}

/** Returns the resources of containers that still exist. An idle node has none. */
function remains(): readonly string[] {
  const mounts = readFileSync('/proc/self/mountinfo', 'utf8')
    .split('\n')
    .map((line) => line.split(' ')[4] ?? '')
    .filter((point) => /overlay2\/|\/containers\/|\/volumes\//.test(point) && point.startsWith(daemon.directory))
  const directories = [
    'data/containers',
    'exec/containers',
    'exec/exits',
    'exec/runtime/crun',
    'exec/net/netns',
    'exec/netns',
    'data/overlay2/containers',
    'data/overlay2/unfinished',
  ].flatMap((name) => {
    const path = join(daemon.directory, name)
    return existsSync(path)
      ? readdirSync(path)
          .filter((entry) => !entry.startsWith('.'))
          .map((entry) => join(name, entry))
      : []
  })
  const cgroups = readdirSync('/sys/fs/cgroup').flatMap((controller) => {
    const path = join('/sys/fs/cgroup', controller, machine.name)
    return existsSync(path)
      ? readdirSync(path, { withFileTypes: true })
          .filter((entry) => entry.isDirectory() && entry.name !== 'conmon')
          .map((entry) => join(path, entry.name))
      : []
  })
  const links = machine.run('ip', '-o', 'link', 'show', 'type', 'veth').split('\n').filter(Boolean)
  const conmons = readdirSync('/proc').filter(
    (entry) =>
      /^\d+$/.test(entry) &&
      commandOf(entry).startsWith('/usr/bin/conmon') &&
      commandOf(entry).includes(daemon.directory),
  )
  return [...mounts, ...directories, ...cgroups, ...links, ...conmons.map((pid) => `conmon ${pid}`)]
}

function commandOf(pid: string): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ')
  } catch {
    return ''
  }
}

/** Removes all containers, and asserts that their resources are free. */
async function leaveNothing(): Promise<void> {
  await eventually('the API and the kernel to agree', async () => {
    const found = await disagreements()
    if (found.length > 0) throw new Error(`${found.join('; ')}; ${AGAIN}`)
    return true
  })
  for (const { Id } of (await daemon.call('GET', '/v1.50/containers/json?all=1')).json<ContainerSummary[]>()) {
    const { status, text } = await daemon.call('DELETE', `/v1.50/containers/${Id}?force=1&v=1`)
    assert.ok([204, 404, 409].includes(status), `${status} ${text}; ${AGAIN}`)
  }
  await eventually('nothing to be left', async () => {
    const left = remains()
    if (left.length > 0) throw new Error(`${left.join('; ')}; ${AGAIN}`)
    return true
  })
  for (const name of RACE_VOLUMES)
    assert.match(String((await daemon.call('DELETE', `/v1.50/volumes/${name}`)).status), /204|404/, AGAIN)
  for (const name of RACE_NETWORKS)
    assert.match(String((await daemon.call('DELETE', `/v1.50/networks/${name}`)).status), /204|404/, AGAIN)
}

test("concurrent clients get Docker's responses, and nothing leaks", async () => {
  await clients(CALLS_EACH, SEED)
  await leaveNothing()
})

test('nothing leaks when essaimd is killed during concurrent requests', async () => {
  const random = seededRandom(SEED)
  for (let round = 0; round < KILLS; round += 1) {
    let killed = false
    const calling = clients(CALLS_EACH, SEED + round + 1, () => killed)
    await delay(LEAST_LIFE_MS + random.below(MORE_LIFE_MS))
    killed = true
    await daemon.end('SIGKILL')
    await calling
    await daemon.start()
    await leaveNothing()
  }
})

/**
 * Corrupts one stored service, task, network or volume, with a missing field or a dangling id. Whatever happens to its
 * stack, other services must still heal and start. Source: "Mutiny!" (Barletta and others, DSN 2024).
 */
import { ControlService } from '../../proto/gen/control.ts'
import { TaskState } from '../../proto/gen/objects.ts'
import type { ObjectKinds } from '../../src/manager/store/index.ts'
import { expectFaults } from '../kit/expected-faults.ts'
import type { RunResult } from './raft-run.ts'
import { ReleaseScene, toPlainSpec, type StackSketch } from './release-scene.ts'
import { volumeWorkers } from './volume-worker.ts'

const KINDS = ['service', 'task', 'network', 'volume'] as const
type Kind = (typeof KINDS)[number]
type Path = readonly string[]

const ID_FIELD = /(Ids?|^target|^serviceName)$/
const HEALING_MS = 30_000

const toStack = (name: string, port: number): StackSketch => ({
  name,
  services: {
    web: { replicas: 2, port, host: `${name}.test`, config: 'c', secret: 's', needs: { db: 'STARTED' } },
    db: { volume: `${name}_data` },
    agent: { replicas: 'global' },
    setup: { replicas: 'job' },
  },
  configs: { c: 'text' },
  secrets: { s: 'text' },
})

export async function runCorruptionSeed(seed: number): Promise<RunResult> {
  using _ = expectFaults()
  const scene = new ReleaseScene(seed, volumeWorkers())
  const violations: string[] = []
  let corruption = 'nothing'
  try {
    await setUp(scene)
    corruption = await corruptOne(scene)
    await useVictim(scene)
    violations.push(...(await checkHealing(scene)))
  } catch (error) {
    violations.push(`the run broke off: ${String((error as Error).stack)}`)
  }
  // The other checkers assume intact objects.
  violations.push(...scene.checkers.violations.filter((text) => /^manager \S+ (failed|does not start)/.test(text)))
  const faults = scene.cluster.up().flatMap(({ manager }) => manager?.faults.list() ?? [])
  return {
    seed,
    violations: violations.map((text) => `after corrupting ${corruption}: ${text}`),
    covered: { corruptObjects: 1, containedFaults: Math.min(faults.length, 1) },
    simulatedMs: scene.cluster.clock.monotonicMs(),
  }
}

async function setUp(scene: ReleaseScene): Promise<void> {
  scene.cluster.skipsIdleTicks = true
  await scene.cluster.form()
  await scene.enableHttp()
  await scene.deploy(toStack('victim', 81))
  for (const [name, port] of [
    ['victim_plain', 82],
    ['other_plain', 83],
  ] as const)
    await scene.ask(ControlService.createService, { spec: toPlainSpec(name, { replicas: 3, port }, 'back') })
  await scene.run(3_000)
}

/** Returns what it has corrupted. The store may refuse a corrupt object, and then another one is tried. */
async function corruptOne(scene: ReleaseScene): Promise<string> {
  const { cluster } = scene
  for (;;) {
    const kind = cluster.pick(KINDS)!
    const object = cluster.pick([...scene.view.list(kind)].filter((each) => nameOf(each).startsWith('victim_')))!
    const { id: _id, meta: _meta, ...fields } = object
    const paths = listPaths(fields)
    const idPaths = paths.filter((path) => typeof read(object, path) === 'string' && ID_FIELD.test(fieldOf(path)))
    const isDangling = idPaths.length > 0 && cluster.random.below(3) === 0
    const path = cluster.pick(isDangling ? idPaths : paths)!
    const value = isDangling ? 'dangling' : toMissing(read(object, path))
    const written = cluster.leader()!.manager!.store.update((view) => view.update(kind, replace(object, path, value)))
    if (await cluster.drive(written))
      return `${path.join('.')} of ${kind} ${nameOf(object)} (${isDangling ? 'dangling' : 'missing'})`
  }
}

function nameOf(object: ObjectKinds[Kind]): string {
  if ('name' in object) return object.name
  return ('annotations' in object ? object.annotations : object.spec?.annotations)?.name ?? ''
}

/** Returns the name of the field, also for an element of a list. */
const fieldOf = (path: Path): string => path.findLast((key) => !/^\d+$/.test(key)) ?? ''

const isComposite = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !(value instanceof Uint8Array)

/** Returns the paths of all fields that are set. */
function listPaths(value: unknown): readonly Path[] {
  if (!isComposite(value)) return []
  return Object.entries(value).flatMap(([key, field]) =>
    key === '$case' || !field ? [] : [[key], ...listPaths(field).map((path) => [key, ...path])],
  )
}

const read = (value: unknown, path: Path): unknown =>
  path.reduce((parent, key) => (parent as Record<string, unknown>)[key], value)

/** Returns what the decoder makes of a field that is not in a message. */
function toMissing(value: unknown): unknown {
  if (Array.isArray(value)) return []
  return { string: '', number: 0, boolean: false }[typeof value as string]
}

function replace<T>(parent: T, [key, ...rest]: Path, value: unknown): T {
  if (key === undefined) return value as T
  const field = replace(read(parent, [key]), rest, value)
  return (Array.isArray(parent) ? parent.with(Number(key), field) : { ...parent, [key]: field }) as T
}

/** Makes the managers and nodes work on the corrupt object, and load it again. */
async function useVictim(scene: ReleaseScene): Promise<void> {
  const { cluster } = scene
  await scene.run(2_000)
  for (const { service, worker, taskId } of scene.running())
    if (service.startsWith('victim_') && cluster.random.below(3) === 0)
      worker.containers.exit(taskId, { exitCode: 1, error: '' })
  await scene.run(8_000)
  for (const manager of cluster.managers.values()) {
    if (cluster.random.below(2) === 0) continue
    manager.crash(false)
    await cluster.restartManager(manager)
    await scene.run(5_000)
  }
  for (const worker of cluster.workers) {
    if (cluster.random.below(3) > 0) continue
    worker.crash(false)
    await cluster.drive(worker.start())
  }
}

async function checkHealing(scene: ReleaseScene): Promise<readonly string[]> {
  const failures: string[] = []
  const expectRunning = async (service: string, expected: number, when: string): Promise<void> => {
    const count = (): number =>
      Math.min(
        scene.running(service).length,
        scene.tasks(service).filter(({ status }) => status?.state === TaskState.RUNNING).length,
      )
    await scene.run(10_000)
    for (let ms = 0; ms < HEALING_MS && count() !== expected; ms += 1_000) await scene.run(1_000)
    if (count() !== expected) failures.push(`${count()} of ${expected} replicas of ${service} run ${when}`)
  }
  const [crashed] = scene.running('other_plain')
  crashed?.worker.containers.exit(crashed.taskId, { exitCode: 1, error: '' })
  await expectRunning('other_plain', 3, 'after a crash')

  const { State, Error: reason } = await scene.deploy(toStack('other', 84))
  if (State !== 'complete') failures.push(`the release of another stack is ${State}: ${String(reason)}`)

  scene.running('other_plain')[0]?.worker.crash(true)
  await expectRunning('other_plain', 3, 'after the loss of a node')
  await expectRunning('other_web', 2, 'after the loss of a node')
  return failures
}

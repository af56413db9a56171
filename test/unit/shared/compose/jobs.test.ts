/** The section `jobs`, and the steps of `pre_start`, as Compose 5.8 has them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec } from '../../../../src/shared/api-types/swarm.ts'
import { loadComposeFiles, type ComposeFile } from '../../../../src/shared/compose/load.ts'
import { formatLongForm } from '../../../../src/shared/compose/long-form.ts'
import { toRelease } from '../../../../src/shared/compose/release.ts'
import { NOTHING_RUNS } from '../../../../src/shared/compose/running.ts'
import { containerOf } from '../../../../src/shared/compose/specs.ts'
import { toApplication } from '../../../../src/shared/compose/variables/settings.ts'

/** Merges the texts as the files `0.yaml`, `1.yaml` and so on. */
function load(...texts: readonly string[]): ComposeFile {
  const files = new Map(texts.map((text, index) => [`/shop/${index}.yaml`, Buffer.from(text)]))
  const named = [...files.keys()]
  files.set('/shop/step.env', Buffer.from('PASSWORD=local'))
  const directory = { workingDir: '/shop', home: '/home/me', read: (path: string) => files.get(path) }
  return loadComposeFiles(named, { directory, environment: { TAG: '1' }, stackVariables: { PASSWORD: 'stored' } })
}

const convert = (...texts: readonly string[]) =>
  toRelease(load(...texts), { stack: 'shop', running: NOTHING_RUNS }).request
const listSpecs = (...texts: readonly string[]): readonly ServiceSpec[] =>
  convert(...texts).Services.map(({ Spec }) => Spec)

/** Returns the services that `stack env apply` sends when `TAG` becomes 2. */
function applyNewTag(text: string) {
  const { Project, Names } = convert(text).Variables!.Settings!
  const pending = { Project, Names, Before: { TAG: '1' }, After: { TAG: '2' }, Digest: '' }
  return toApplication('shop', pending, { ...NOTHING_RUNS, specs: listSpecs(text) }).request.Services ?? []
}

const job = (triggers: string): string => `jobs:\n  backup:\n    image: app:$TAG\n    triggers: ${triggers}\n`
const MANUAL = job('{ manual: true }')
const NIGHTLY = job('{ schedule: [{ cron: "0 3 * * *", timezone: Europe/Paris }] }')
const withStep = (service: string, step: string): string =>
  `services: { web: { image: "app:$TAG", ${service}, pre_start: [{ ${step} }] } }\nvolumes: { data: }`
const stepOf = (service: string, step: string): ServiceSpec =>
  convert(withStep(service, step)).Services[0]!.PreStart![0]!

test('a job with a schedule becomes a scheduled job, and a manual one a service without replicas', () => {
  const { Mode, Labels, TaskTemplate } = listSpecs(NIGHTLY)[0]!
  assert.deepEqual([Mode, TaskTemplate?.RestartPolicy], [{ ReplicatedJob: {} }, { Condition: 'none' }])
  assert.partialDeepStrictEqual(Labels, { 'essaim.schedule': '0 3 * * *', 'essaim.schedule.timezone': 'Europe/Paris' })
  assert.deepEqual(listSpecs(MANUAL)[0]?.Mode, { Replicated: { Replicas: 0 } })
})

test('jobs can be overridden, extended and reset apart from the services', () => {
  const later =
    'jobs: { backup: { user: me }, first: { image: a, triggers: { manual: true } }, second: { extends: first } }'
  assert.deepEqual(
    listSpecs(NIGHTLY, later).map((spec) => containerOf(spec).User),
    ['me', undefined, undefined],
  )
  const both = `${MANUAL}services: { web: { image: app } }`
  assert.deepEqual([...load(both, 'jobs: !reset {}').project.services.keys()], ['web'])
  assert.deepEqual([...load(both, 'services: !reset {}').project.services.keys()], ['backup'])
})

test('the output of stack config has the same jobs as the file', () => {
  assert.deepEqual(listSpecs(formatLongForm(load(NIGHTLY))), listSpecs(NIGHTLY))
})

test('a new value of a variable reaches a job without a deployment', () => {
  assert.equal(containerOf(applyNewTag(NIGHTLY)[0]!.Spec).Image, 'app:2')
})

const REFUSALS: Readonly<Record<string, readonly [texts: readonly string[], error: RegExp]>> = {
  'a job without a trigger': [[job('{}')], /0\.yaml:4: .*needs manual: true or a schedule/],
  'a job with two schedules': [[job('{ schedule: ["@daily", "@weekly"] }')], /0\.yaml:4: .*one schedule/],
  'a service with triggers': [['services: { web: { triggers: {} } }'], /property triggers is not allowed/],
  'a job with the name of a service': [[`${MANUAL}services: { backup: {} }`], /0\.yaml:2: backup is both/],
  "a job with the name of another file's service": [['services: { backup: {} }', MANUAL], /name of one/],
  'a service that extends a job': [[`${MANUAL}services: { web: { extends: backup } }`], /neither extend a job/],
  'a dependency on a job': [[`${MANUAL}services: { web: { image: a, depends_on: [backup] } }`], /its own triggers/],
  "a step's own bind mount": [[withStep('user: me', 'volumes: ["./sql:/sql"]')], /pre_start\[0\]\.volumes\[0\]: /],
  "a step's own network mode": [[withStep('user: me', 'network_mode: host')], /pre_start\[0\]\.network_mode: /],
  "a step's key that no service may have": [[withStep('user: me', 'uts: host')], /pre_start\[0\]\.uts: /],
}
for (const [what, [texts, error]] of Object.entries(REFUSALS))
  test(`${what} is refused`, () => assert.throws(() => convert(...texts), error))

test("a step inherits its service's container keys, and adds to its lists and maps", () => {
  const service = 'entrypoint: ./init.sh, command: serve, cap_add: [KILL], sysctls: [a=1], volumes: ["data:/d:ro"]'
  const step = 'command: migrate, cap_add: [CHOWN], sysctls: { b: 2 }, volumes: ["data:/d"]'
  const { Command, Args, CapabilityAdd, Sysctls, Mounts } = containerOf(stepOf(service, step))
  assert.deepEqual([Command, Args], [['./init.sh'], ['migrate']])
  assert.deepEqual([CapabilityAdd, Sysctls], [['CAP_CHOWN', 'CAP_KILL'], { a: '1', b: '2' }])
  assert.deepEqual(
    Mounts?.map(({ ReadOnly }) => ReadOnly),
    [undefined],
  )
})

test("with an empty entrypoint, a step runs its own command, and not its service's", () => {
  const { Command, Args } = containerOf(stepOf('entrypoint: [], command: serve', 'command: migrate'))
  assert.deepEqual([Command, Args], [['migrate'], undefined])
})

test("a step takes neither its service's hostname nor its reservations", () => {
  const step = stepOf('hostname: www, mem_reservation: 1g, gpus: [{ count: 1 }]', 'command: migrate')
  assert.deepEqual([containerOf(step).Hostname, step.TaskTemplate?.Resources], [undefined, {}])
})

test("the stack's variables replace those in a step's own env file", () => {
  assert.deepEqual(containerOf(stepOf('user: me', 'env_file: step.env')).Env, ['PASSWORD=stored'])
})

test('without a deployment, a step runs with its entrypoint and its files, or not at all', () => {
  const [web] = applyNewTag(withStep('entrypoint: ./init.sh', 'command: migrate'))
  assert.deepEqual(containerOf(web!.PreStart![0]!).Command, ['./init.sh'])
  for (const text of [withStep('entrypoint: $PASSWORD', 'command: a'), withStep('user: me', 'volumes: ["data:/d"]')])
    assert.throws(() => applyNewTag(text), { code: 'needs-deployment' })
})

test('the variables of a secret that only a step uses are recorded, so that a release can ask about them', () => {
  const secrets = '\nsecrets: { key: { content: "${MISSING}" } }'
  assert.deepEqual(convert(withStep('user: me', 'secrets: [key]') + secrets).Variables?.Empty, ['MISSING'])
  assert.deepEqual(convert(withStep('user: me', 'user: root') + secrets).Variables?.Empty, [])
})

/** Each row in the table of fields has its effect, is refused with its name, or is only for newer clients. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { Field } from '../../../../src/shared/api-types/field.ts'
import { containerSettings, validateFields } from '../../../../src/shared/service-spec/index.ts'
import { SERVICE_FIELDS } from '../../../../src/shared/service-spec/service.ts'
import { serviceSpecFromJson, serviceSpecToJson } from '../../../../src/api/convert/services.ts'

const NEWEST = 55

/** Other fields that a field needs. */
const COMPANIONS: Readonly<Record<string, readonly (readonly [string, unknown])[]>> = {
  'TaskTemplate.ContainerSpec.Privileges.Seccomp.Profile': [
    ['TaskTemplate.ContainerSpec.Privileges.Seccomp.Mode', 'custom'],
  ],
  'TaskTemplate.ContainerSpec.Configs[].ConfigID': [['TaskTemplate.ContainerSpec.Configs[].File.Name', 'x']],
  'TaskTemplate.ContainerSpec.Configs[].ConfigName': [['TaskTemplate.ContainerSpec.Configs[].File.Name', 'x']],
}
const SAMPLES: Readonly<Partial<Record<Field['kind'], unknown>>> = {
  text: 'some-text',
  flag: true,
  integer: 7,
  number: 0.25,
  texts: ['one', 'two'],
  lists: [['one']],
  integers: [1, 2],
  command: ['one'],
  any: {},
  labels: { key: 'value' },
  object: {},
  objects: [],
}

function put(root: Record<string, unknown>, path: string, value: unknown): void {
  const names = path.split('.')
  let target = root
  names.forEach((name, index) => {
    const last = index === names.length - 1
    if (name.endsWith('[]')) {
      const key = name.slice(0, -2)
      const list = (target[key] ??= [{}]) as Record<string, unknown>[]
      target = list[0] as Record<string, unknown>
      return
    }
    if (last) target[name] = value
    else target = (target[name] ??= {}) as Record<string, unknown>
  })
}

function get(root: unknown, path: string): unknown {
  return path.split('.').reduce<unknown>((value, name) => {
    const key = name.endsWith('[]') ? name.slice(0, -2) : name
    const next = (value as Record<string, unknown> | undefined)?.[key]
    return name.endsWith('[]') ? (next as unknown[] | undefined)?.[0] : next
  }, root)
}

function requestWith(path: string, value: unknown): Record<string, unknown> {
  const request: Record<string, unknown> = { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'busybox' } } }
  for (const [companion, companionValue] of COMPANIONS[path] ?? []) put(request, companion, companionValue)
  put(request, path, value)
  return request
}

function convert(request: unknown, version = NEWEST): ServiceSpec {
  const spec = serviceSpecFromJson(request, { version, registryAuth: '', generateName: () => 'generated' })
  return ServiceSpec.decode(ServiceSpec.encode(spec).finish())
}

const valueOf = (field: Field): unknown => field.example ?? SAMPLES[field.kind]
const leaves = SERVICE_FIELDS.filter(
  (field) => field.refused !== undefined || !['object', 'objects'].includes(field.kind),
)

for (const field of leaves) {
  if (field.refused !== undefined) {
    test(`${field.path} is refused by name`, () => {
      const value = field.kind === 'object' ? { Something: 1 } : SAMPLES[field.kind]
      assert.throws(() => convert(requestWith(field.path, value)), { code: 'refused-field' })
    })
    continue
  }
  test(`${field.path}: ${field.effect}`, () => {
    const spec = convert(requestWith(field.path, valueOf(field)))
    const [top = ''] = field.path.split(/[.[]/)
    if (top === 'Networks') {
      assert.notDeepEqual(
        spec.networks[0],
        convert({ TaskTemplate: { ContainerSpec: { Image: 'x' } }, Networks: [{}] }).networks[0],
      )
      return
    }
    assert.deepEqual(get(serviceSpecToJson(spec), field.path), valueOf(field))
  })
  if (field.since !== undefined) {
    test(`${field.path} is ignored before API 1.${field.since}`, () => {
      const spec = convert(requestWith(field.path, valueOf(field)), field.since! - 1)
      assert.notDeepEqual(get(serviceSpecToJson(spec), field.path), valueOf(field))
    })
  }
}

/** The worker makes files of secrets and configs, and `Isolation` has only one valid value. */
const WITHOUT_SETTING = /\.(Secrets|Configs|Isolation)\b/

for (const field of leaves) {
  if (!/\.(ContainerSpec|Limits)\./.test(field.path) || field.refused || WITHOUT_SETTING.test(field.path)) continue
  test(`${field.path} reaches the container`, () => {
    const settings = (value: unknown): object =>
      containerSettings(convert(requestWith(field.path, value)).task!, String)
    const other = field.path.endsWith('Seccomp.Profile') ? btoa('[]') : undefined
    assert.notDeepEqual(settings(valueOf(field)), settings(other), 'the row needs an `apply`')
  })
}

const INVALID: readonly (readonly [path: string, value: unknown])[] = [
  ['TaskTemplate.ContainerSpec.Image', 'UPPER'],
  ['TaskTemplate.ContainerSpec.Mounts', [{ Type: 'bind', Source: 'relative', Target: '/t' }]],
  ['TaskTemplate.ContainerSpec.Healthcheck.Interval', 7],
  ['TaskTemplate.Resources.Reservations.MemoryBytes', 7],
  ['Mode.ReplicatedJob.MaxConcurrent', -1],
  ['RollbackConfig.Delay', -1],
]
for (const [path, value] of INVALID) {
  test(`the manager refuses an invalid ${path} by name`, () => {
    assert.throws(() => validateFields(convert(requestWith(path, value))), { code: 'bad-spec', facts: { field: path } })
  })
}

test('a specification that is inspected and sent again is the same', () => {
  const request: Record<string, unknown> = {}
  for (const field of leaves) {
    if (field.refused !== undefined || /^(Mode|Networks)\b|NamedResource|Configs\[\]\.Runtime/.test(field.path))
      continue
    put(request, field.path, valueOf(field))
  }
  put(request, 'TaskTemplate.ContainerSpec.Privileges.Seccomp.Mode', 'custom')
  const first = convert(request)
  assert.deepEqual(convert(serviceSpecToJson(first)), first)
})

test('a minimal spec is unchanged by inspect and update, so no task is replaced', () => {
  const first = convert({
    Name: 'web',
    TaskTemplate: {
      ContainerSpec: { Image: 'busybox', DNSConfig: {} },
      Resources: { Limits: {}, Reservations: {} },
      Placement: {},
    },
    EndpointSpec: { Mode: 'vip' },
  })
  assert.deepEqual(convert(serviceSpecToJson(first)), first)
  const least = convert({ Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'busybox' } } })
  assert.deepEqual(convert(serviceSpecToJson(least)), least)
})

test('a wrong type is refused with the field', () => {
  assert.throws(() => convert({ TaskTemplate: { ContainerSpec: { Env: 'A=b' } } }), {
    code: 'bad-field',
    message: 'invalid JSON: TaskTemplate.ContainerSpec.Env must be a list',
  })
})

test('names are case-insensitive, and unknown fields are ignored', () => {
  const spec = convert({
    name: 'web',
    taskTemplate: { ContainerSpec: { image: 'busybox', HealthCheck: { Test: ['NONE'] }, NotAField: 1 } },
  })
  assert.equal(spec.annotations?.name, 'web')
  const container = spec.task?.runtime?.$case === 'container' ? spec.task.runtime.value : undefined
  assert.equal(container?.image, 'busybox')
  assert.deepEqual(container.healthCheck?.test, ['NONE'])
})

const BAD: readonly [string, Record<string, unknown>, string][] = [
  ['two modes', { Mode: { Replicated: {}, Global: {} } }, 'must specify only one service mode'],
  [
    'a runtime that is none',
    { TaskTemplate: { Runtime: 'plugin', ContainerSpec: { Image: 'x' } } },
    'unsupported runtime: "plugin"',
  ],
  ['no container', { TaskTemplate: {} }, 'mismatched Runtime and *Spec fields'],
  [
    'a resolution mode that is none',
    { EndpointSpec: { Mode: 'x' } },
    'invalid resolution mode: "x" (allowed: vip, dnsrr)',
  ],
  [
    'a failure action that is none',
    { UpdateConfig: { FailureAction: 'x' } },
    'unrecognized update failure action x (allowed: pause, continue, rollback)',
  ],
  [
    'a config without target',
    { TaskTemplate: { ContainerSpec: { Image: 'x', Configs: [{ ConfigID: 'i' }] } } },
    'invalid Config: either File or Runtime should be set',
  ],
]
for (const [name, changes, message] of BAD) {
  test(`refuses ${name}`, () => {
    assert.throws(() => convert({ Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'x' } }, ...changes }), {
      message,
    })
  })
}

test('an update preserves exactly the fields that its client cannot know', () => {
  const context = { registryAuth: '', generateName: () => 'x' }
  const container = {
    Image: 'a',
    Hostname: 'h',
    OomScoreAdj: 7,
    Privileged: true,
    ShmSize: 9,
    Mounts: [{ Type: 'volume', Source: 'v', Target: '/t', VolumeOptions: { Subpath: 'below' } }],
  }
  const current = serviceSpecFromJson(
    { Name: 'x', TaskTemplate: { ContainerSpec: container, Placement: { Strategy: 'pack' } } },
    { ...context, version: NEWEST },
  )
  const sent = {
    Name: 'x',
    TaskTemplate: {
      ContainerSpec: {
        Image: 'b',
        ShmSize: 0,
        Mounts: [{ Type: 'volume', Source: 'v', Target: '/t', VolumeOptions: {} }],
      },
      Placement: {},
    },
  }
  const update = (version: number): object =>
    serviceSpecToJson(serviceSpecFromJson(sent, { ...context, version, current })).TaskTemplate ?? {}
  const kept = { Image: 'b', Isolation: 'default', Privileged: true }
  const mount = (subpath: object): object => ({ Type: 'volume', Source: 'v', Target: '/t', VolumeOptions: subpath })
  const rest = { Placement: { Strategy: 'pack' }, ForceUpdate: 0, Runtime: 'container' }
  assert.deepEqual(update(41), {
    ContainerSpec: { ...kept, OomScoreAdj: 7, Mounts: [mount({ Subpath: 'below' })] },
    ...rest,
  })
  assert.deepEqual(update(NEWEST), { ContainerSpec: { ...kept, Mounts: [mount({})] }, ...rest })
})

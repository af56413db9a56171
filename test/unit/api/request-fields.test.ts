/** Each row in the tables of request fields has its effect, and names an existing test. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { createServer, request as httpRequest, type IncomingMessage, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after, before, describe, test } from 'node:test'
import { ClusterSpec, Cluster, NodeSpec } from '../../../proto/gen/objects.ts'
import { engineApiDoc } from '../../../scripts/engine-api-doc.ts'
import { configSpecFromJson, secretSpecFromJson } from '../../../src/api/convert/payloads.ts'
import type { Field } from '../../../src/shared/api-types/field.ts'
import { toNodeSpec } from '../../../src/api/convert/nodes.ts'
import { readFields, REQUESTS, type RequestTable } from '../../../src/api/fields/index.ts'
import { swarmRoutes } from '../../../src/api/routes/swarm.ts'
import { createApiServer } from '../../../src/api/server.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createFaults } from '../../kit/basics.ts'

const ROOT = new URL('../../../', import.meta.url)
const TABLES: readonly (readonly [string, RequestTable])[] = Object.entries(REQUESTS)

describe('the tables', () => {
  for (const [name, { fields, test: ownTest }] of TABLES) {
    test(`${name}: every row is unique, has a parent, and names an existing test`, () => {
      const paths = fields.map(({ path }) => path)
      assert.equal(new Set(paths.map((path) => path.toLowerCase())).size, paths.length)
      for (const field of fields) {
        const parent = field.path.split('.').slice(0, -1).join('.').replace(/\[\]$/, '')
        assert.ok(parent === '' || paths.includes(parent), `${field.path} is below nothing`)
        assert.ok(field.refused !== undefined || field.effect !== '', `${field.path} has no effect`)
        const [file = '', title] = (field.test ?? ownTest).split(': ', 2)
        assert.ok(existsSync(new URL(file, ROOT)), `${field.path}: ${file} is not there`)
        if (title !== undefined)
          assert.ok(
            readFileSync(new URL(file, ROOT), 'utf8').includes(title),
            `${field.path}: no test "${title}" in ${file}`,
          )
      }
    })
  }

  for (const [source, type, request] of [
    ['networks', 'NetworkCreateRequest', 'POST /networks/create'],
    ['networks', 'NetworkConnectRequest', 'POST /networks/{id}/connect'],
    ['networks', 'NetworkDisconnectRequest', 'POST /networks/{id}/disconnect'],
    ['volumes', 'VolumeCreateRequest', 'POST /volumes/create'],
    ['containers', 'ExecCreateRequest', 'POST /containers/{id}/exec'],
    ['containers', 'ExecStartRequest', 'POST /exec/{id}/start'],
    ['cluster', 'SwarmInitRequest', 'POST /swarm/init'],
    ['cluster', 'SwarmJoinRequest', 'POST /swarm/join'],
    ['cluster', 'NodeSpec', 'POST /nodes/{id}/update'],
    ['cluster', 'SwarmSpec', 'POST /swarm/update'],
  ] as const) {
    test(`${request} has the fields of ${type}`, () => {
      const text = readFileSync(new URL(`src/shared/api-types/${source}.ts`, ROOT), 'utf8')
      const body = new RegExp(`export interface ${type}\\b[^{]*\\{([^]*?)\\n\\}`).exec(text)?.[1] ?? ''
      const declared = [...body.matchAll(/^ {2}readonly (\w+)\??:/gm)].map(([, field]) => field!)
      const listed = REQUESTS[request].fields.map(({ path }) => path).filter((path) => !path.includes('.'))
      assert.deepEqual([...listed].sort(), declared.sort())
    })
  }

  test('docs/reference/engine-api.md is up to date', () => {
    assert.equal(
      readFileSync(new URL('docs/reference/engine-api.md', ROOT), 'utf8'),
      engineApiDoc(),
      'run scripts/engine-api-doc.ts',
    )
  })
})

describe('reading', () => {
  for (const [sentence, body, words] of [
    ['a number where a text is expected', { Image: 7 }, 'invalid JSON: Image must be a string'],
    [
      'a text where a limit is expected',
      { HostConfig: { Memory: '64m' } },
      'invalid JSON: HostConfig.Memory must be an integer',
    ],
    ['a text where a list is expected', { Env: 'A=b' }, 'invalid JSON: Env must be a list'],
    ['a list for an object', { HostConfig: [] }, 'invalid JSON: HostConfig must be an object'],
    ['a flag as a text', { Tty: 'true' }, 'invalid JSON: Tty must be a boolean'],
    ['a number for a health check', { Healthcheck: { Test: -1 } }, 'invalid JSON: Healthcheck.Test must be a list'],
    [
      'a number for a published port',
      { HostConfig: { PortBindings: { '80/tcp': [{ HostPort: 80 }] } } },
      'invalid JSON: HostConfig.PortBindings[80/tcp][0].HostPort must be a string',
    ],
    [
      'a text for the aliases in a network',
      { NetworkingConfig: { EndpointsConfig: { back: { Aliases: 'db' } } } },
      'invalid JSON: NetworkingConfig.EndpointsConfig[back].Aliases must be a list',
    ],
  ] as const) {
    test(`${sentence} is refused`, () => {
      assert.throws(() => readFields('POST /containers/create', body, 50), { message: words })
    })
  }
  test('requests may have names in any case, a command as one text, nulls and unknown fields', () => {
    assert.deepEqual(
      readFields(
        'POST /containers/create',
        { image: 'x', cmd: 'run', hostconfig: { memory: 5, Nope: 1 }, Env: null, Unknown: {} },
        50,
      ),
      { Image: 'x', Cmd: ['run'], HostConfig: { Memory: 5 } },
    )
  })
  test('every field of a container has a type that is checked', () => {
    const { fields: create } = REQUESTS['POST /containers/create']
    const { fields: update } = REQUESTS['POST /containers/{id}/update']
    const unchecked = [...create, ...update].filter(({ kind }) => kind === 'any')
    assert.deepEqual(unchecked, [])
  })
  test('a limit that lacks fields has zero values, as in Go', () => {
    const sent = { HostConfig: { Ulimits: [{ Name: 'core', Soft: null }], BlkioDeviceReadBps: [{}] } }
    assert.deepEqual(readFields('POST /containers/create', sent, 50), {
      HostConfig: { Ulimits: [{ Name: 'core', Soft: 0, Hard: 0 }], BlkioDeviceReadBps: [{ Path: '', Rate: 0 }] },
    })
  })
  test('a field of a later version is left out', () => {
    assert.deepEqual(readFields('POST /containers/{id}/exec', { Cmd: ['x'], WorkingDir: '/a', Env: ['A=b'] }, 34), {
      Cmd: ['x'],
      Env: ['A=b'],
    })
  })
  test('cluster volumes are refused by name', () => {
    assert.throws(() => readFields('POST /volumes/create', { ClusterVolumeSpec: { Group: 'x' } }, 50), {
      code: 'refused-field',
    })
  })
})

/** The last init, join, update and unlock requests that the routes passed on. */
const seen: Record<string, unknown> = {}
let server: Server

before(async () => {
  const keep = (verb: string) => async (request: unknown) => {
    seen[verb] = request
    return 'node-id'
  }
  const routes = swarmRoutes({
    swarm: {
      init: keep('init'),
      join: async (request) => {
        await keep('join')(request)
      },
      leave: async () => undefined,
      restore: keep('restore'),
      manager: {
        unlock: async (key) => {
          await keep('unlock')(key)
        },
        unlockKey: async () => '',
        snapshot: async function* () {
          yield { data: Buffer.from('sealed') }
        },
      },
    },
    control: {
      getCluster: async () => Cluster.fromPartial({ spec: ClusterSpec.fromPartial({}) }),
      updateCluster: async (request) => {
        seen['update'] = request.spec
        return Cluster.fromPartial({})
      },
    },
  })
  const api = createApiServer({ routes, logger: silentLogger, faults: createFaults() }, { version: '1' })
  server = createServer()
  api.serve(server)
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
})
after(() => server.close())

async function post(path: string, body: unknown): Promise<void> {
  const { port } = server.address() as AddressInfo
  const headers = { 'Content-Type': 'application/json' }
  const call = httpRequest({ host: '127.0.0.1', port, method: 'POST', path, headers })
  call.end(JSON.stringify(body))
  const [response] = (await once(call, 'response')) as [IncomingMessage]
  let text = ''
  for await (const chunk of response as AsyncIterable<Buffer>) text += chunk.toString()
  assert.equal(response.statusCode, 200, text)
}

const SPECIAL: Readonly<Record<string, unknown>> = {
  DataPathPort: 4790,
  SubnetSize: 25,
  DefaultAddrPool: ['10.20.0.0/16'],
  Availability: 'drain',
  Role: 'worker',
}
const SAMPLES: Partial<Record<Field['kind'], unknown>> = {
  text: 'some-text',
  flag: true,
  integer: 7,
  texts: ['one'],
  labels: { key: 'value' },
}

/** The two fields of a repository are valid only together, so they have a case of their own. */
const leaves = (fields: readonly Field[]): readonly Field[] =>
  fields.filter(({ kind, path }) => kind !== 'object' && kind !== 'objects' && !path.includes('Repository.'))

function bodyWith(field: Field): Record<string, unknown> {
  const body: Record<string, unknown> = {}
  let target = body
  const names = field.path.split('.')
  names.forEach((name, index) => {
    const key = name.replace('[]', '')
    if (index === names.length - 1) target[key] = SPECIAL[field.path] ?? SAMPLES[field.kind]
    else {
      const inner: Record<string, unknown> = {}
      target[key] = name.endsWith('[]') ? [inner] : inner
      target = inner
    }
  })
  return body
}

async function eachFieldTells(
  fields: readonly Field[],
  send: (body: unknown) => Promise<unknown>,
  base: Record<string, unknown> = {},
): Promise<void> {
  for (const field of leaves(fields)) {
    const without = structuredClone(await send({ ...base, ...withoutLeaf(field) }))
    const sent = await send({ ...base, ...bodyWith(field) })
    assert.notDeepEqual(sent, without, `${field.path} has no effect`)
  }
}

/** Returns the same body without the field, but with its parent objects. */
function withoutLeaf(field: Field): Record<string, unknown> {
  const text = JSON.stringify(bodyWith(field), (key, value: unknown) =>
    key === field.path.split('.').at(-1)?.replace('[]', '') ? undefined : value,
  )
  return JSON.parse(text) as Record<string, unknown>
}

test('an init uses every field of its table', async () => {
  await eachFieldTells(REQUESTS['POST /swarm/init'].fields, async (body) => {
    await post('/swarm/init', body)
    return seen['init']
  })
})

test('an init and an update store the address and the key of a repository', async () => {
  const repository = { url: 'https://packages.example.org', key: '-----BEGIN PGP PUBLIC KEY BLOCK-----' }
  const Spec = { Repository: { URL: repository.url, Key: repository.key } }
  await post('/swarm/init', { Spec })
  await post('/swarm/update?version=1', Spec)
  for (const spec of [(seen['init'] as { spec: unknown }).spec, seen['update']])
    assert.deepEqual((spec as ClusterSpec).repository, repository)
})

test('a join and an unlock use every field of their tables', async () => {
  await eachFieldTells(REQUESTS['POST /swarm/join'].fields, async (body) => {
    await post('/swarm/join', body)
    return seen['join']
  })
  await eachFieldTells(REQUESTS['POST /swarm/unlock'].fields, async (body) => {
    await post('/swarm/unlock', body)
    return seen['unlock']
  })
})

test('a spec of the cluster and of a node uses every field of its table', async () => {
  await eachFieldTells(REQUESTS['POST /swarm/update'].fields, async (body) => {
    await post('/swarm/update?version=1', body)
    return seen['update']
  })
  await eachFieldTells(
    REQUESTS['POST /nodes/{id}/update'].fields.filter(({ path }) => path !== 'Role'),
    async (body) => toNodeSpec(readFields('POST /nodes/{id}/update', body, 50)) satisfies NodeSpec,
    { Role: 'manager', Availability: 'active' },
  )
})

test('a secret and a config use every field of their tables', async () => {
  await eachFieldTells(REQUESTS['POST /secrets/create'].fields, async (body) => secretSpecFromJson(body, 50))
  await eachFieldTells(REQUESTS['POST /configs/create'].fields, async (body) => configSpecFromJson(body, 50))
})

/** docker and essaim choose the same context, and connect to the engine of that context. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { DOCKER, dockerIsMissing, makeClients, Recorder, run, type Clients } from './command-line.ts'

let clients: Clients
/** The engines of the current context, of another context, and of the default context when DOCKER_HOST is set. */
const engines = { current: new Recorder(), other: new Recorder(), default: new Recorder() }
const socketOf = (name: string): string => join(clients.directory, `${name}.sock`)

before(async () => {
  clients = await makeClients((directory) => join(directory, 'default.sock'))
  for (const [name, engine] of Object.entries(engines)) await engine.listen(socketOf(name))
  for (const name of ['current', 'other'])
    await clients.essaim(['context', 'create', name, '--docker', `host=unix://${socketOf(name)}`])
  writeFileSync(join(clients.directory, 'config/config.json'), '{"currentContext":"current"}')
})

after(async () => {
  for (const engine of Object.values(engines)) await engine.close()
  clients.remove()
})

interface Choice {
  readonly flags?: readonly string[]
  readonly DOCKER_CONTEXT?: string
  readonly hasDockerHost?: boolean
}

const CHOICES: readonly (readonly [string, Choice, keyof typeof engines])[] = [
  ['an empty DOCKER_CONTEXT is ignored', { DOCKER_CONTEXT: '' }, 'current'],
  ['an empty --context is ignored', { flags: ['--context', ''], DOCKER_CONTEXT: 'other' }, 'other'],
  ['DOCKER_HOST wins over DOCKER_CONTEXT', { DOCKER_CONTEXT: 'other', hasDockerHost: true }, 'default'],
  ['--context wins over DOCKER_HOST', { flags: ['--context', 'other'], hasDockerHost: true }, 'other'],
  ['the default context uses DOCKER_HOST', { flags: ['--context', 'default'], hasDockerHost: true }, 'default'],
]

for (const [title, { flags = [], hasDockerHost = false, ...variables }, expected] of CHOICES) {
  test(title, { skip: dockerIsMissing }, async () => {
    const env = {
      DOCKER_CONFIG: join(clients.directory, 'config'),
      ...(hasDockerHost && { DOCKER_HOST: `unix://${socketOf('default')}` }),
      ...variables,
    }
    for (const [file = '', ...args] of [[DOCKER], [process.execPath, '--', join(clients.directory, 'essaim.cjs')]]) {
      const shown = (await run(file, [...args, ...flags, 'context', 'show'], env)).stdout.trim()
      await run(file, [...args, ...flags, 'ps'], env)
      const reached = Object.entries(engines).flatMap(([name, engine]) => (engine.take().length > 0 ? [name] : []))
      assert.deepEqual({ file, shown, reached }, { file, shown: expected, reached: [expected] })
    }
  })
}

test('the import of a missing file names only that file', { skip: dockerIsMissing }, async () => {
  const args = ['context', 'import', 'new', join(clients.directory, 'nosuch')]
  assert.deepEqual(await clients.essaim(args), await clients.docker(args))
})

test(
  'the context that essaim chooses is its own, until that context is removed',
  { skip: dockerIsMissing },
  async () => {
    const env = { DOCKER_CONFIG: join(clients.directory, 'config') }
    const docker = async (line: string) => (await run(DOCKER, line.split(' '), env)).stdout.trim()
    const essaim = async (line: string, variables = {}) => {
      const args = ['--', join(clients.directory, 'essaim.cjs'), ...line.split(' ')]
      return (await run(process.execPath, args, { ...env, ...variables })).stdout.trim()
    }
    await essaim('context use other')
    assert.equal(await docker('context show'), 'current')
    await docker('context use default')
    assert.equal(await essaim('context show'), 'other')
    assert.equal(await essaim('context show', { DOCKER_CONTEXT: 'current' }), 'current')
    assert.equal(await essaim('context show', { DOCKER_HOST: 'unix:///elsewhere' }), 'default')
    await docker('context use current')
    await essaim('context rm --force other')
    assert.equal(await essaim('context show'), 'current')
  },
)

/**
 * Gives a cluster recognisable secrets, credentials and keys. The cluster uses them, fails with them, is killed and is
 * unlocked. Then all disks, logs, responses and command lines are searched for the values.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import {
  DOCKER,
  eventually,
  PRODUCT,
  runCommand,
  TestCluster,
  type CommandResult,
  type TestHost,
} from '../kit/cluster.ts'
import { killManager, managerState } from '../kit/manager-state.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const NAME = 'e2epla'
const IMAGE = 'planted:1'
const SECRET = 'planted-secret-Vq8mZt41'
const PASSWORD = 'planted-password-Rk2wXn67'
const VARIABLE = 'planted-variable-Lx7bQe25'
/** A public value. It proves that the search works. */
const VISIBLE = 'planted-in-sight-Hd5cJy93'
const RESPONSES = `/run/${NAME}/responses`

let cluster: TestCluster
let m1: TestHost
let w1: TestHost
/** The values that must not be found, with their descriptions. */
const planted = new Map([
  ['secret', SECRET],
  ['password of a registry', PASSWORD],
  ['variable of a stack', VARIABLE],
])
const responses: string[] = []

before(async () => {
  cluster = await TestCluster.start({
    name: NAME,
    prefix: '198.18.58',
    hosts: ['m1', 'w1'],
    flags: ['--log-level', 'debug'],
  })
  ;[m1, w1] = cluster.hosts as [TestHost, TestHost]
  await m1.docker('swarm', 'init', '--autolock', '--advertise-addr', m1.address)
  planted.set('unlock key', (await m1.docker('swarm', 'unlock-key', '-q')).slice('SWMKEY-1-'.length))
  for (const role of ['worker', 'manager'])
    planted.set(`join token of a ${role}`, secretOf(await m1.docker('swarm', 'join-token', '-q', role)))
  await cluster.join(w1, m1, await m1.docker('swarm', 'join-token', '-q', 'worker'))
  await cluster.importDemoImage(IMAGE)
})
after(async () => cluster[Symbol.asyncDispose]())

/** Returns the secret part of a join token. */
const secretOf = (token: string): string => token.split('-').at(-1) ?? ''

/** Runs the stock client with credentials for a registry, and records its output. */
async function ask(host: TestHost, args: readonly string[], input?: string): Promise<CommandResult> {
  const result = await runCommand(DOCKER, ['-H', `unix://${host.socket}`, ...args], {
    env: { DOCKER_CONFIG: `/run/${NAME}/client` },
    ...(input === undefined ? {} : { input }),
  })
  responses.push(result.stdout, result.stderr)
  return result
}

async function succeed(host: TestHost, args: readonly string[], input?: string): Promise<string> {
  const { status, stdout, stderr } = await ask(host, args, input)
  assert.equal(status, 0, stderr)
  return stdout.trim()
}

/** Returns a text as it is, in hexadecimal, and in base64 at each of the three alignments. */
function formsOf(text: string): readonly string[] {
  const encoded = [0, 1, 2].map((shift) =>
    Buffer.from('\0'.repeat(shift) + text)
      .toString('base64')
      .slice(shift === 0 ? 0 : 4, -4),
  )
  return [text, Buffer.from(text).toString('hex'), ...encoded]
}

/**
 * Returns the files below a directory that contain the text in any form. The hosts' tmpfs mounts are not visible here.
 */
async function filesWith(text: string, directory: string): Promise<readonly string[]> {
  const { stdout } = await runCommand(
    'grep',
    ['--recursive', '--files-with-matches', '--text', '--fixed-strings', '--devices=skip', '--file=-', directory],
    { input: formsOf(text).join('\n') },
  )
  return stdout.split('\n').filter(Boolean)
}

function processesWith(text: string): readonly string[] {
  const forms = formsOf(text)
  return readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .flatMap((pid) =>
      ['cmdline', 'environ'].flatMap((file) => {
        try {
          const content = readFileSync(`/proc/${pid}/${file}`, 'latin1')
          return forms.some((form) => content.includes(form)) ? [`${file} of ${content.split('\0')[0] ?? ''}`] : []
        } catch {
          // The process has exited.
          return []
        }
      }),
    )
}

test('secrets, credentials and keys are in no file, log, response or command line', async () => {
  await cluster.network.runOutside(['mkdir', '-p', `/run/${NAME}/client`])
  const login = Buffer.from(`user:${PASSWORD}`).toString('base64')
  writeFileSync(`/run/${NAME}/client/config.json`, JSON.stringify({ auths: { '127.0.0.1:1': { auth: login } } }))

  await succeed(m1, ['secret', 'create', 'password', '-'], SECRET)
  assert.equal((await m1.api('POST', '/stacks/shop/variables', { Set: { KEY: VARIABLE } })).status, 204)
  await succeed(
    m1,
    ['config', 'create', '--template-driver', 'golang', 'settings', '-'],
    'password = {{ secret "password" }}',
  )
  const placed = [
    '--constraint',
    'node.hostname == w1',
    '--secret',
    'password',
    '--config',
    'source=settings,target=/settings',
    '--env',
    `SEEN=${VISIBLE}`,
  ]
  await succeed(m1, ['service', 'create', '--detach', '--no-resolve-image', '--name', 'web', ...placed, IMAGE])
  const [task] = await settledTasks(m1, 'web', 1, 60_000)
  const container = task?.Status.ContainerStatus?.ContainerID ?? ''
  // These responses may contain the values, so they are not recorded.
  assert.equal(await w1.docker('exec', container, 'cat', '/run/secrets/password'), SECRET)
  assert.equal(await w1.docker('exec', container, 'cat', '/settings'), `password = ${SECRET}`)

  // Cause errors: a missing registry, names in use, and a token and an unlock key that are nearly right.
  await succeed(m1, [
    'service',
    'create',
    '--detach',
    '--no-resolve-image',
    '--with-registry-auth',
    '--name',
    'private',
    '--secret',
    'password',
    '127.0.0.1:1/app:1',
  ])
  assert.notEqual((await ask(m1, ['secret', 'create', 'password', '-'], SECRET)).status, 0)
  assert.notEqual((await ask(m1, ['pull', '127.0.0.1:1/app:1'])).status, 0)
  await eventually('the pull to fail', async () =>
    /rejected/i.test(await succeed(m1, ['service', 'ps', '--no-trunc', 'private'])),
  )
  await killManager(m1)
  await eventually(
    'the manager to be locked',
    async () => (await m1.docker('info', '--format', '{{.Swarm.LocalNodeState}}')) === 'locked',
  )
  const unlockKey = `SWMKEY-1-${planted.get('unlock key') ?? ''}`
  assert.notEqual((await ask(m1, ['swarm', 'unlock'], `${unlockKey.slice(0, -3)}AAA\n`)).status, 0)
  await succeed(m1, ['swarm', 'unlock'], `${unlockKey}\n`)
  await eventually('the manager to lead', async () => (await managerState(m1)).leader)
  await w1.killDaemon('SIGKILL')
  await w1.startDaemon()
  await settledTasks(m1, 'web', 1, 60_000)

  for (const what of [
    ['secret', 'password'],
    ['service', 'web'],
    ['service', 'private'],
    ['node', 'self'],
    [task?.ID ?? ''],
  ]) {
    await succeed(m1, what.length === 1 ? ['inspect', ...what] : [what[0] ?? '', 'inspect', what[1] ?? ''])
  }
  await succeed(w1, ['inspect', container])
  await succeed(m1, ['info'])
  writeFileSync(RESPONSES, responses.join('\n'))

  const directories = [...cluster.hosts.map(({ host }) => host.stateDir), RESPONSES]
  const seen = (await Promise.all(directories.map((directory) => filesWith(VISIBLE, directory)))).map(
    (files) => files.length > 0,
  )
  // The manager's disk has the value only in encrypted form.
  assert.deepEqual(seen, [false, true, true])
  assert.ok(processesWith(VISIBLE).some((place) => place.startsWith('environ')))
  for (const [what, value] of planted) {
    assert.deepEqual(
      (await Promise.all(directories.map((directory) => filesWith(value, directory)))).flat(),
      [],
      `the ${what} lies open in files`,
    )
    assert.deepEqual(processesWith(value), [], `the ${what} is in command lines or environments`)
  }
  // With autolock, the manager's own key is encrypted too.
  assert.deepEqual(await filesWith('-----BEGIN PRIVATE KEY', m1.host.stateDir), [])
})

test('the messages about failed tasks have no password and no control character', async () => {
  const create = ['service', 'create', '--detach', '--no-resolve-image', '--constraint', 'node.hostname == w1']
  const options = `volume-opt=type=nosuchfs,volume-opt=device=//share/x,"volume-opt=o=username=u,password=a ${PASSWORD}"`
  const failing = {
    share: ['--mount', `src=share,dst=/data,${options}`, IMAGE],
    escape: ['--entrypoint', '/\x1b]0;title\x07\x1b[2J', IMAGE],
  }
  const names = Object.keys(failing)
  for (const [name, rest] of Object.entries(failing)) await m1.docker(...create, '--name', name, ...rest)
  const essaim = async (...args: readonly string[]): Promise<string> =>
    (await runCommand(`${PRODUCT}/bin/essaim`, ['-H', `unix://${m1.socket}`, ...args])).stdout
  const readers = [
    () => m1.docker('service', 'ps', '--no-trunc', ...names),
    () => m1.docker('events', '--since', '10m', '--until', '0s', '--filter', 'type=task'),
    () => essaim('history'),
    () => essaim('status'),
  ]
  for (const read of readers) {
    const text = await eventually('the failed mount and command', async () => {
      const output = (await read()).replaceAll(/\n */g, ' ')
      return output.includes('failed to mount') && output.includes(']0;title') ? output : undefined
    })
    assert.doesNotMatch(text, new RegExp(`${PASSWORD}|\\p{Cc}`, 'u'))
  }
  assert.doesNotMatch(w1.log(), new RegExp(`password=a ${PASSWORD}`))
})

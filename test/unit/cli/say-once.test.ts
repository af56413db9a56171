/** The client prints the log of a crash, and a warning about missing lines, only once. */
import assert from 'node:assert/strict'
import { PassThrough, Readable } from 'node:stream'
import { test } from 'node:test'
import type { Cli } from '../../../src/cli/command.ts'
import { printMessages } from '../../../src/cli/service/log-search.ts'
import { showRelease } from '../../../src/cli/stack/follow.ts'
import type { Release } from '../../../src/shared/api-types/releases.ts'

function createCli(client: object = {}) {
  const output = new PassThrough({ encoding: 'utf8' })
  const streams = { stdout: output, stderr: output }
  const cli = { ...streams, env: {}, now: () => 0, signal: new AbortController().signal, client: () => client }
  return { cli: cli as unknown as Cli, read: () => output.read() as string }
}

/** Returns the output of a release whose service first crashes with one line, and at last with others. */
async function showFailure(firstLine: string, LastLines: readonly string[]): Promise<string> {
  const step = {
    Kind: 'update',
    Name: 'shop_web',
    State: 'running',
    Crash: { TaskID: 't', Error: 'it exited', Lines: [firstLine] },
  }
  const running = { Stack: 'shop', Number: 1, State: 'running', Changes: [], Notes: [], Steps: [step] }
  const { cli, read } = createCli({
    call: () =>
      Promise.resolve({
        ...running,
        State: 'failed',
        Error: 'it exited',
        LastLines,
        Steps: [{ ...step, State: 'failed' }],
      }),
  })
  assert.equal(await showRelease(cli, running as unknown as Release, {}), 1)
  return read()
}

test('a failed release does not repeat the lines of a crash that differ only in their times', async () => {
  const output = await showFailure('10:00:01 no license', ['10:00:01 no license', '10:00:42 no license'])
  assert.equal(output.match(/no license/g)?.length, 1)
})

test('a crash that logs Unix times, as pino and Caddy do, is shown once', async () => {
  for (const [first, last] of [
    ['1799122877123', '1799122919004'],
    ['1799122877.1234567', '1799122919.004'],
  ]) {
    const output = await showFailure(`{"ts":${first},"msg":"no license"}`, [`{"ts":${last},"msg":"no license"}`])
    assert.equal(output.match(/no license/g)?.length, 1)
  }
})

test('a failed release shows the last lines if they have another error than the first crash', async () => {
  assert.match(await showFailure('no database', ['no database', 'no license']), /last lines[^]*\| no license/)
})

test('a crash that differs only in its error code is shown', async () => {
  assert.match(await showFailure('error 2002', ['error 1045']), /last lines[^]*\| error 1045/)
})

test('the last lines have only the last of several equal runs', async () => {
  const runs = ['10:00:01', '10:00:02', '10:00:04'].flatMap((time) => [`${time} starting`, `${time} no license`])
  assert.match(
    await showFailure('no database', runs.slice(1)),
    /task:\n {2}\| 10:00:04 starting\n.*no license\nRelease/,
  )
})

test('a service that fails in the watch was never done, and the cause is named once', async () => {
  const toSteps = (update: string, watch: string) => [
    { Kind: 'update', Name: 'shop_web', State: update },
    { Kind: 'watch', Name: '', State: watch },
  ]
  const running = {
    Stack: 'shop',
    Number: 1,
    State: 'running',
    Changes: [],
    Notes: [],
    Steps: toSteps('done', 'running'),
  }
  const ending = { ...running, Error: 'it exited', Steps: toSteps('failed', 'skipped') }
  const later = ['reverting', 'failed'].map((State) => ({ ...ending, State }))
  const { cli, read } = createCli({ call: () => Promise.resolve(later.shift()) })
  await showRelease(cli, running as unknown as Release, {})
  assert.deepEqual(read().trim().split('\n').slice(1), [
    'Watch the new tasks: started',
    'Deploy shop_web: failed',
    'Release 1 of shop has failed: it exited',
  ])
})

test('logs warns once about a node whose tasks all give the same reason', async () => {
  const { cli, read } = createCli()
  const missing = { Missing: { NodeID: 'n', Node: 'w1', Reason: 'the node is not available' } }
  assert.equal(await printMessages(cli, Readable.from([{ Searched: true }, missing, missing]), () => ''), 1)
  assert.equal(read(), 'warning: lines of node w1 are missing: the node is not available\n')
})

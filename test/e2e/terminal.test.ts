/** Interactive use of docker and essaim on a terminal: shells, resizing, detach keys, Ctrl-C and pipes. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import {
  DOCKER,
  DOCKER_20_10,
  PRODUCT,
  runCommand,
  TestCluster,
  type CommandResult,
  type TestHost,
} from '../kit/cluster.ts'
import { Terminal } from '../kit/terminal.ts'

const CLIENTS = { docker: DOCKER, 'docker 20.10': DOCKER_20_10, essaim: join(PRODUCT, 'bin/essaim') } as const
const ROWS = 31
const COLUMNS = 91
const BYTES_THROUGH = 20_000_000

let cluster: TestCluster
let host: TestHost
let directory: string
before(async () => {
  cluster = await TestCluster.start({ name: 'e2term', prefix: '198.18.94', hosts: ['m1'] })
  host = cluster.host('m1')
  await cluster.importDemoImage('demo:1')
  directory = mkdtempSync(join(tmpdir(), 'e2term-config-'))
  mkdirSync(join(directory, 'keys'))
  writeFileSync(join(directory, 'keys/config.json'), JSON.stringify({ detachKeys: 'ctrl-x,a' }))
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true, force: true })
})

for (const [client, file] of Object.entries(CLIENTS)) {
  const name = client.replace(/\W/g, '')
  const sit = (args: readonly string[], config = directory): Terminal =>
    Terminal.run(file, args, {
      rows: ROWS,
      columns: COLUMNS,
      env: { DOCKER_HOST: `unix://${host.socket}`, DOCKER_CONFIG: config },
    })
  const pipe = (line: string): Promise<CommandResult> =>
    runCommand('sh', ['-c', line], {
      env: { DOCKER_HOST: `unix://${host.socket}`, DOCKER_CONFIG: directory, CLIENT: file },
    })

  test(`${client}: a shell follows the window size, and accepts input after reattaching`, async () => {
    using first = sit(['run', '-it', '--name', name, 'demo:1', 'sh'])
    await first.until(/# /)
    // An old docker sets the size only after the start, which may be after the prompt.
    first.type('until stty size; do sleep 0.1; done\n')
    await first.until(/31 91/)
    first.resize(42, 102)
    first.type('until [ "$(stty size)" = "42 102" ]; do sleep 0.1; done; echo size $((40 + 2))\n')
    // docker listens for the signal only when its first call to set the size has returned, which may be after the
    // prompt.
    const reminder = setInterval(() => first.signal('SIGWINCH'), 500)
    await first.until(/size 42/).finally(() => clearInterval(reminder))
    // Wait for output from cat. A signal is lost if it reaches the shell's child before exec.
    first.type('cat /proc/version -\n')
    const waiting = (await first.until(/Linux version[^\n]*\n/)).length
    first.type('\x03')
    await first.until(/# /, waiting)
    first.type('echo status $?\n')
    await first.until(/status 130/)
    first.type('\x10\x11')
    assert.equal(await first.ended, 0)

    using second = sit(['attach', '--detach-keys', 'ctrl-x,b', name])
    second.type('echo back $((1 + 1))\n')
    await second.until(/back 2/)
    second.type('\x18b')
    assert.equal(await second.ended, 1)
    assert.match(second.shown, /read escape sequence/)

    using third = sit(['attach', name], join(directory, 'keys'))
    third.type('echo again $((1 + 2))\n')
    await third.until(/again 3/)
    third.type('\x18a')
    assert.equal(await third.ended, 1)

    using beside = sit(['exec', '-it', name, 'sh'])
    await beside.until(/# /)
    beside.type('stty size\n')
    await beside.until(/31 91/)
    beside.type('exit 5\n')
    assert.equal(await beside.ended, 5)

    using last = sit(['attach', name])
    last.type('exit 3\n')
    assert.equal(await last.ended, 3)

    using anew = sit(['start', '-ai', name])
    await anew.until(/# /)
    anew.type('exit 4\n')
    assert.equal(await anew.ended, 4)
    await host.docker('rm', name)
  })

  test(`${client}: Ctrl-C reaches the container, and ends a client that only watches`, async () => {
    const container = `${name}-c`
    using running = sit([
      'run',
      '--name',
      container,
      'demo:1',
      'sh',
      '-c',
      'trap "echo caught; exit 9" INT; echo up; while :; do sleep 0.1; done',
    ])
    await running.until(/up/)
    using following = sit(['logs', '-f', container])
    await following.until(/up/)
    following.type('\x03')
    assert.notEqual(await following.ended, 0)
    running.type('\x03')
    assert.equal(await running.ended, 9)
    assert.match(running.shown, /caught/)
    await host.docker('rm', container)
  })

  test(`${client}: pipes carry all data in both directions, and output continues after input is closed`, async () => {
    const sum = 'sha256sum | cut -c1-64'
    const through = await pipe(
      `head -c ${BYTES_THROUGH} /dev/zero | "$CLIENT" run --rm -i demo:1 cat | ${sum}; head -c ${BYTES_THROUGH} /dev/zero | ${sum}`,
    )
    const [carried, expected] = through.stdout.split('\n')
    assert.equal(carried, expected)
    const deaf = await pipe(`yes | "$CLIENT" run --rm -i demo:1 sh -c 'read line; exec <&-; sleep 1; echo heard $line'`)
    assert.deepEqual(deaf, { status: 0, stdout: 'heard y\n', stderr: '' })
    const refused = await pipe('yes | "$CLIENT" run --rm -i demo:1 nosuch')
    assert.equal(refused.status, 127)
    assert.match(refused.stderr, /exec: "nosuch": executable file not found/)
    const none = await pipe('"$CLIENT" run --rm -i demo:1 sh -c "cat; echo end; exit 7" </dev/null')
    assert.deepEqual(none, { status: 7, stdout: 'end\n', stderr: '' })
  })
}

/** A substitute for ssh. It skips its own flags, and runs the command locally. */
const SSH = '#!/bin/sh\nwhile [ "$1" != -- ]; do shift; done\nshift 2\nexec sh -c "$*"\n'

/** Returns the environment of a client that reaches the engine through that substitute. */
function overSsh(): Record<string, string> {
  writeFileSync(join(directory, 'ssh'), SSH, { mode: 0o755 })
  return {
    PATH: `${directory}:${join(PRODUCT, 'bin')}:${process.env['PATH'] ?? ''}`,
    DOCKER_HOST: `ssh://me@far.example${host.socket}`,
    DOCKER_CONFIG: directory,
  }
}

test("a container's input and output work over ssh", async () => {
  const env = overSsh()
  for (const file of [DOCKER, CLIENTS.essaim]) {
    assert.deepEqual(
      await runCommand(file, ['run', '--rm', '-i', 'demo:1', 'sh', '-c', 'cat; exit 6'], { env, input: 'from afar\n' }),
      { status: 6, stdout: 'from afar\n', stderr: '' },
    )
  }
})

test('a slow reader gets the end of a dump over ssh', async () => {
  const bytes = 2_000_000
  const readSlowly = 'for each in $(seq 50); do head -c 65536; sleep 0.02; done | wc -c'
  await host.docker('run', '--detach', '--name', 'dumped', 'demo:1', 'sleep', 'infinity')
  for (const client of [DOCKER, CLIENTS.essaim]) {
    const line = `${client} exec dumped busybox head -c ${bytes} /dev/zero | ${readSlowly}`
    const result = await runCommand('sh', ['-c', line], { env: overSsh() })
    assert.deepEqual(result, { status: 0, stdout: `${bytes}\n`, stderr: '' }, client)
  }
})

test('bash completes commands, flags and object names', async () => {
  await host.docker('create', '--name', 'lonely', 'demo:1')
  using shell = Terminal.run('bash', ['--norc', '--noprofile'], {
    columns: 200,
    env: {
      DOCKER_HOST: `unix://${host.socket}`,
      PATH: `${join(PRODUCT, 'bin')}:${process.env['PATH'] ?? ''}`,
      PS1: '> ',
      INPUTRC: '/dev/null',
    },
  })
  await shell.until(/> /)
  shell.type('source <(essaim completion bash); echo loaded $((1 + 0))\n')
  await shell.until(/loaded 1/)
  const from = shell.shown.length
  shell.type('essaim contai\t')
  await shell.until(/container /, from)
  shell.type('inspect --form\t')
  await shell.until(/--format /, from)
  shell.type('x lon\t')
  await shell.until(/x lonely /, from)
  shell.type('\x15essaim run demo:\t')
  await shell.until(/run demo:1 /, from)
  await host.docker('rm', 'lonely')
})

/** Runs the first command of the README. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { eventually, ROOT, runCommand } from '../kit/cluster.ts'
import { machineState } from '../kit/machine-state.ts'
import { commandsOf } from '../kit/page.ts'
import { assertWelcome } from '../kit/welcome.ts'

/** Cgroup parent for a container outside the quick start's cgroups. */
const PARENT = '/essaimq-elsewhere'
const directoriesOf = (cgroup: string): readonly string[] =>
  ['', ...readdirSync('/sys/fs/cgroup')]
    .map((hierarchy) => join('/sys/fs/cgroup', hierarchy, cgroup))
    .filter((directory) => existsSync(directory))
/** Containers' cgroups in every hierarchy. */
const cgroupsIn = (cgroup: string): readonly string[] =>
  directoriesOf(cgroup)
    .flatMap((directory) => readdirSync(directory))
    .filter((name) => /^[0-9a-f]{64}$/.test(name))
const SCRIPT = join(ROOT, 'deploy/quickstart.sh')

/** Runs the client against the first manager, and returns its output and errors. */
async function essaim(...args: readonly string[]): Promise<string> {
  const { status, stdout, stderr } = await runCommand(join(ROOT, 'bin/essaim'), [
    '-H',
    'unix:///run/essaim/manager1.sock',
    ...args,
  ])
  assert.equal(status, 0, stderr)
  return `${stdout}${stderr}`.trim()
}

/** Runs the tutorial's commands for a lost machine, and then those of the README. */
async function assertReadmeWorks(): Promise<void> {
  const [, pointAtCluster = '', ...commands] = commandsOf(join(ROOT, 'README.md')).get('Try it') ?? []
  const follow = async (lines: readonly string[]): Promise<string> => {
    const script = [`cd ${ROOT}`, 'docker() { essaim "$@"; }', pointAtCluster, ...lines].join('\n')
    const { status, stdout, stderr } = await runCommand('bash', ['-ec', script], { timeoutMs: 240_000 })
    assert.equal(status, 0, stdout + stderr)
    return stdout
  }
  assert.match(
    await follow(commandsOf(join(ROOT, 'docs/tutorial.md')).get('Lose a machine') ?? []),
    /visit 1 on node (\w+)$.*switched off.*visit 2 on node \1$.*visit 3 on node (?!\1)/ms,
  )

  const afterPowerCut = commands.indexOf('deploy/quickstart.sh stop worker2') + 1
  await follow(commands.slice(0, afterPowerCut))
  await eventually('five replicas on the other nodes', async () => {
    const tasks = await essaim('service', 'ps', '--format', '{{.Node}} {{.DesiredState}} {{.CurrentState}}', 'web')
    return tasks.includes('worker2 Shutdown') && tasks.match(/Running Running/g)?.length === 5
  })
  assert.match(
    await follow([...commands.slice(afterPowerCut), 'rm -r /tmp/hello']),
    /worker2 +Down.*Release 2 of hello is complete.*^Hello, cluster$.*Release 3 of hello is complete.*^Hello, world$/ms,
  )
}

async function assertLinkWorks(output: string): Promise<void> {
  const [, origin = '', Code] = /(http:\S+)\/#login=(\S+)$/m.exec(output) ?? assert.fail(output)
  const reply = await fetch(`${origin}/login`, { method: 'POST', headers: { origin }, body: JSON.stringify({ Code }) })
  assert.match(await reply.text(), /"Token"/)
}

/** Interrupts the quick start when its first daemon responds, so that it leaves an incomplete cluster. */
async function startHalfway(): Promise<void> {
  const run = spawn(SCRIPT, [], { stdio: 'ignore' })
  const ended = once(run, 'exit')
  await eventually('the first daemon', async () => existsSync('/run/essaim/manager1.sock'), 120_000)
  run.kill('SIGKILL')
  await ended
}

test(
  'one command starts a cluster with a service on it, also after one that was interrupted, a second run finds it, and `down` leaves nothing',
  { timeout: 480_000 },
  async () => {
    await runCommand(SCRIPT, ['down'])
    const before = await machineState()
    try {
      await startHalfway()
      const up = await runCommand(SCRIPT, [], { timeoutMs: 240_000 })
      assert.equal(up.status, 0, up.stderr + up.stdout)
      assertWelcome(up.stdout)
      for (const host of ['localhost', ...[11, 12, 13, 21, 22].map((octet) => `198.18.55.${octet}`)]) {
        const page = await (await fetch(`http://${host}:8080/`)).text()
        assert.match(page, /^task demo_web\.\d\.\w+ on node \w+ serves client 198\.18\.55\.1$/m)
      }
      const status = await runCommand(SCRIPT, ['status'])
      assert.equal(status.stdout.match(/^\w{25}( \*)? +\w+ +Ready +Active/gm)?.length, 5)
      assert.match(status.stdout, /lead to manager1: 8080, .*8089, 8000 \(to its port 80\)/)

      const again = await runCommand(SCRIPT, [])
      assert.equal(again.status, 0, again.stderr)
      assert.match(again.stdout, /the nodes exist already/)
      for (const { stdout } of [up, status, again]) await assertLinkWorks(stdout)
      await eventually('the visitors', async () =>
        (await essaim('service', 'logs', 'demo_web')).includes('url:/missing'),
      )
      await essaim('run', '--detach', '--cgroup-parent', PARENT, 'essaim/demo:1')
      assert.notDeepEqual(cgroupsIn(PARENT), [])
      await eventually('the requests in the service’s log', async () =>
        /demo_web\.\d\.\w+@\w+ +\| .*url:\/$/m.test(await essaim('service', 'logs', 'demo_web')),
      )
      const stopped = await essaim('run', '--detach', 'essaim/demo:1')
      await essaim('stop', stopped)
      assert.equal(
        await essaim('inspect', '--format', '{{.State.ExitCode}}', stopped),
        '0',
        'the demo ends at the first signal',
      )
      await assertReadmeWorks()
    } finally {
      const down = await runCommand(SCRIPT, ['down'])
      assert.equal(down.status, 0, down.stderr)
    }
    assert.deepEqual(cgroupsIn(PARENT), [])
    // The user chose this parent, so the quick start does not remove it.
    for (const directory of directoriesOf(PARENT)) rmdirSync(directory)
    assert.deepEqual(await machineState(), before)
    assert.match(readFileSync(join(ROOT, 'README.md'), 'utf8'), /deploy\/quickstart\.sh/)
  },
)

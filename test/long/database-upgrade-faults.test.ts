/**
 * Kills processes at each step of an upgrade of PostgreSQL, while a client writes rows. No acknowledged row may be
 * lost.
 */
import assert from 'node:assert/strict'
import { after, before } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { isInProgress, type Release } from '../../src/shared/api-types/releases.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { GuardedStack, loadBothVersions, NEXT_VERSION } from '../kit/guarded-stack.ts'
import { createScenario } from '../kit/replicated.ts'

const POLL_MS = 100
let cluster: TestCluster
let stacks = 0
const scenario = createScenario(() => cluster)

before(async () => {
  cluster = await TestCluster.start({ name: 'pgkill', hosts: ['m1', 'w1'] })
  await Promise.all([cluster.formSwarm(['m1']), loadBothVersions(cluster)])
})
after(() => cluster[Symbol.asyncDispose]())

const readRelease = (stack: string): Promise<Release> =>
  eventually('the leader to respond', async () => {
    const { status, body } = await cluster.host('m1').api('GET', `/stacks/${stack}/releases`)
    return status === 200 && (body as Release[])[0]
  })

/** Returns the commands of the running containers that are no tasks. */
async function listTemporary(): Promise<readonly string[]> {
  const containers = (await cluster.host('w1').api('GET', '/containers/json')).body as {
    Command: string
    Labels: object
  }[]
  return containers.filter(({ Labels }) => !('com.docker.swarm.task.id' in Labels)).map(({ Command }) => Command)
}

/**
 * Each matches the release's progress and the temporary containers. The stop is short, so what follows it counts too.
 */
const STEPS = {
  checks: /checking the versions/,
  rehearses: /checking the versions.*pg_dumpall/,
  stops: /stopping the database|the database is down/,
  'serves the old files': /is down.*postgres --single/,
  dumps: /is down.*pg_dumpall/,
  'tries the new files': /docker-entrypoint.sh postgres/,
  'has exchanged the files': /was upgraded/,
}

const FAULTS = {
  "the node's daemon": async () => {
    await cluster.host('w1').killDaemon('SIGKILL')
    await cluster.host('w1').startDaemon()
  },
  // Its daemon starts it again.
  'the leader': async () => {
    const pidFile = await cluster.host('m1').host.run(['cat', '/run/essaimd/manager.pid'])
    process.kill((JSON.parse(pidFile) as { pid: number }).pid, 'SIGKILL')
  },
  'the whole node': async () => {
    await cluster.host('w1').host.kill()
    await cluster.startAgain(cluster.host('w1'))
  },
}

/** Kills at each of the steps that the upgrade reaches, and removes them from the map. Returns the ended release. */
async function killAtSteps(stack: string, steps: Map<string, RegExp>, kill: () => Promise<void>): Promise<Release> {
  for (;;) {
    const release = await readRelease(stack)
    const state = JSON.stringify([release.Steps, release.Notes, await listTemporary()])
    const step = steps.keys().find((name) => steps.get(name)?.test(state))
    if (step !== undefined) {
      console.log(`killing when the upgrade ${step}`)
      steps.delete(step)
      await kill()
    } else if (!isInProgress(release)) return release
    await setTimeout(POLL_MS)
  }
}

/** Repeats the upgrade of a new stack until it has succeeded. Only a kill may make it fail. */
async function upgradeUnderKills(steps: Map<string, RegExp>, kill: () => Promise<void>): Promise<void> {
  stacks += 1
  await using stack = await new GuardedStack(cluster, `shop${stacks}`, { node: 'w1' }).start()
  for (let version = '15'; version === '15';) {
    const stepCount = steps.size
    await stack.change(NEXT_VERSION, '--upgrade-database', '--detach')
    const { State, Error = '', Notes } = await killAtSteps(stack.name, steps, kill)
    console.log(`${State} ${Error}`)
    assert.ok(State === 'complete' || steps.size < stepCount, Error)
    version = await stack.check()
    assert.equal(version, Notes.join().includes('was upgraded') ? '17' : '15')
    await eventually('the temporary containers to go', async () => (await listTemporary()).length === 0)
  }
}

for (const [victim, kill] of Object.entries(FAULTS))
  scenario(`no row is lost if ${victim} is killed at each step of an upgrade`, async () => {
    const steps = new Map(Object.entries(STEPS))
    // An upgrade may pass a step while the victim starts. The next stack gets the remaining kills.
    while (steps.size > 0) {
      const stepCount = steps.size
      await upgradeUnderKills(steps, kill)
      assert.ok(steps.size < stepCount, `these steps were not seen: ${[...steps.keys()].join(', ')}`)
    }
  })

/** Kills processes at each step of an upgrade of PostgreSQL, while a client writes rows. No acknowledged row may be lost. */
import assert from 'node:assert/strict'
import { after, before } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { isInProgress, type Release } from '../../src/shared/api-types/releases.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { GuardedStack, loadBothVersions, NEXT_VERSION } from '../kit/guarded-stack.ts'
import { createScenario } from '../kit/replicated.ts'

const LIMIT_MS = 240_000
let cluster: TestCluster
let stacks = 0
const scenario = createScenario(() => cluster)

before(async () => {
  cluster = await TestCluster.start({ name: 'pgkill', hosts: ['m1', 'w1'] })
  await Promise.all([cluster.formSwarm(['m1']), loadBothVersions(cluster)])
})
after(() => cluster[Symbol.asyncDispose]())

const readRelease = async (stack: string) =>
  (await cluster.host('m1').api('GET', `/stacks/${stack}/releases/2`)).body as Release

/** Returns the commands of the running containers that are no tasks. */
async function listTemporary(): Promise<readonly string[]> {
  const containers = (await cluster.host('w1').api('GET', '/containers/json')).body as {
    Command: string
    Labels: object
  }[]
  return containers.filter(({ Labels }) => !('com.docker.swarm.task.id' in Labels)).map(({ Command }) => Command)
}

/** Each matches the release's progress and the temporary containers. A step of a few milliseconds counts as the next. */
const STEPS = {
  checks: /checking the versions/,
  stops: /stopping the database|the database is down/,
  'serves the old files': /postgres --single/,
  dumps: /pg_dumpall/,
  'tries the new files': /docker-entrypoint.sh postgres|was upgraded/,
  'has exchanged the files': /was upgraded/,
}

async function killDaemon(host: TestHost): Promise<void> {
  await host.killDaemon('SIGKILL')
  await host.startDaemon()
}

const FAULTS = {
  "the node's daemon": () => killDaemon(cluster.host('w1')),
  'the leader': () => killDaemon(cluster.host('m1')),
  'the whole node': async () => {
    await cluster.host('w1').host.kill()
    await cluster.startAgain(cluster.host('w1'))
  },
}

for (const [victim, kill] of Object.entries(FAULTS))
  for (const [step, sign] of Object.entries(STEPS))
    scenario(`no row is lost if ${victim} is killed when an upgrade ${step}`, async () => {
      await using stack = await new GuardedStack(cluster, `shop${(stacks += 1)}`, { node: 'w1' }).start()
      await stack.change(NEXT_VERSION, '--upgrade-database', '--detach')
      for (;;) {
        const release = await readRelease(stack.name)
        if (sign.test(JSON.stringify([release.Steps, release.Notes, await listTemporary()]))) break
        assert.ok(isInProgress(release), `the step was not seen: ${JSON.stringify(release)}`)
        await setTimeout(20)
      }
      await kill()
      await eventually('the release to end', async () => (await readRelease(stack.name)).EndedAt, LIMIT_MS)
      const { State, Error = '', Notes } = await readRelease(stack.name)
      console.log(`${victim}, ${step}: ${State} ${Error}`)
      assert.equal(await stack.check(), Notes.join().includes('was upgraded') ? '17' : '15')
      await eventually('the temporary containers to go', async () => (await listTemporary()).length === 0)
    })

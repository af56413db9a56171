/**
 * Mixes edits, releases, commits, rollbacks, removals, restores, drains and power cuts on a real PostgreSQL and its uploads.
 * After each step, the shop serves every row and file that it has acknowledged. A step that gives data up brings it back
 * with the command that Essaim has named.
 *
 * `SEED=7 STEPS=30` chooses the steps. Eight seeds in a row cover git and folders, built and loaded databases, and both drivers.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import fc from 'fast-check'
import { eventually } from '../kit/cluster.ts'
import { MistakesScene } from '../kit/mistakes-scene.ts'

const SEED = Number(process.env['SEED'] ?? 1)
const STEP_COUNT = Number(process.env['STEPS'] ?? 30)
const DESTROY = 'psql -c "delete from items"; rm -f /uploads/*; sync -f /uploads'

interface Choices {
  readonly client: 'docker' | 'essaim'
  readonly volume: 'shop_db' | 'shop_uploads'
  /** What happens to that volume's node between a mistake and its cure. */
  readonly trouble: 'none' | 'drain' | 'power cut'
  readonly delayMs: number
}

const find = (output: string, pattern: RegExp): string =>
  pattern.exec(output)?.[0] ?? assert.fail(`no ${String(pattern)} in:\n${output}`)

/** Returns the error of a command that must fail. */
const refusalOf = (command: Promise<string>): Promise<string> => command.then((output) => assert.fail(output), String)

async function disturb(scene: MistakesScene, { volume, trouble }: Pick<Choices, 'volume' | 'trouble'>): Promise<void> {
  if (trouble === 'drain') await scene.drain(await scene.findOwner(volume))
  if (trouble === 'power cut') await scene.cutPower(await scene.findOwner(volume))
}

/** Destroys all data in a migration, and returns the command that Essaim offers. */
async function destroyData(scene: MistakesScene, fails: boolean): Promise<string> {
  if (!fails) await scene.deploy({ migration: DESTROY })
  const output = await (fails
    ? refusalOf(scene.deploy({ migration: `${DESTROY}; false` }))
    : scene.run('essaim stack rollback shop'))
  assert.notDeepEqual(await scene.listMissing(), [])
  return find(output, /essaim stack rollback --data shop \d+/)
}

const STEPS: Readonly<Record<string, (scene: MistakesScene, choices: Choices) => Promise<unknown>>> = {
  'new database image': async (scene) => {
    await scene.renewDatabase()
    await scene.underWrites(() => scene.deploy())
  },

  'release and rollback': (scene) =>
    scene.underWrites(async () => {
      await scene.deploy()
      await scene.run('essaim stack rollback shop')
    }),

  drain: (scene, { volume }) => scene.underWrites(() => disturb(scene, { volume, trouble: 'drain' })),

  'power cut during a release': (scene, { volume, delayMs }) =>
    scene.underWrites(async () => {
      const deploying = scene.deploy().catch(() => undefined)
      await delay(delayMs)
      await disturb(scene, { volume, trouble: 'power cut' })
      await deploying
      await scene.lastRelease()
    }),

  'destructive migration': async (scene, choices) => {
    const cure = await destroyData(scene, choices.delayMs % 2 === 0)
    await disturb(scene, choices)
    await scene.run(cure)
  },

  'power cut during a rollback with data': async (scene, { volume, delayMs }) => {
    const cure = await destroyData(scene, true)
    await scene.run(`${cure} --detach`)
    await delay(delayMs)
    await disturb(scene, { volume, trouble: 'power cut' })
    if ((await scene.lastRelease()).State !== 'complete') await scene.run(cure)
  },

  'needless restore': async (scene, choices) => {
    await scene.deploy()
    await scene.check()
    const output = await scene.run(`essaim volume restore ${choices.volume}`)
    await disturb(scene, choices)
    await scene.run(find(output, /essaim volume restore --point .*/))
  },

  'renamed volume': async (scene, { volume }) => {
    const edit = volume === 'shop_db' ? { databaseVolume: 'db2' } : { uploadsVolume: 'uploads2' }
    await scene.underWrites(async () => find(await refusalOf(scene.deploy(edit)), /other-data:shop_/))
  },

  'other folder for the database': (scene, { client }) =>
    scene.underWrites(async () => {
      await scene.run(`${client} service update --detach --env-add PGDATA=/var/lib/postgresql/data/new shop_db`)
      await eventually('the update to stop', () => scene.run('docker service inspect shop_db | grep \'"paused"\''))
      await scene.check()
      await scene.deploy()
    }),

  'removed stack and volume': async (scene, { client, volume, trouble }) => {
    const owner = await scene.findOwner(volume)
    await scene.run(`${client} stack rm shop`)
    await eventually('the removal', () =>
      client === 'docker'
        ? owner.docker('volume', 'rm', volume)
        : scene.run(`essaim volume rm ${volume}@${owner.name}`),
    )
    await eventually('the removed volume to be listed', () => scene.run(`essaim volume history | grep -w ${volume}`))
    if (trouble === 'power cut') await scene.cutPower(owner)
    await scene.run(`essaim volume restore ${volume}`)
    await scene.deploy()
  },
}

const steps = fc.record({
  name: fc.constantFrom(...Object.keys(STEPS)),
  client: fc.constantFrom('docker', 'essaim'),
  volume: fc.constantFrom('shop_db', 'shop_uploads'),
  trouble: fc.constantFrom('none', 'drain', 'power cut'),
  delayMs: fc.nat(8_000),
})

test(`no acknowledged row or file is lost in ${STEP_COUNT} generated steps of seed ${SEED}`, async () => {
  const driver = SEED & 4 ? 'replicated' : 'local'
  await using scene = await MistakesScene.start({ followsGit: (SEED & 1) > 0, buildsDatabase: (SEED & 2) > 0, driver })
  try {
    await scene.renewDatabase()
    await scene.deploy()
    await scene.check()
    for (const step of fc.sample(steps, { numRuns: STEP_COUNT, seed: SEED, unbiased: true })) {
      console.log(JSON.stringify(step))
      await STEPS[step.name]!(scene, step)
      await scene.check()
    }
  } catch (error) {
    for (const command of ['stack history shop', 'stack ps --no-trunc shop', 'volume ls --all-nodes'])
      console.log(await scene.run(`essaim ${command} || true`))
    for (const host of scene.git.cluster.hosts) console.log(`--- ${host.name}\n${host.log().slice(-3_000)}`)
    throw error
  }
})

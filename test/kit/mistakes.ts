/**
 * Mixes edits, releases, commits, rollbacks, removals, restores, drains and power cuts on a real PostgreSQL and its
 * uploads. After each step, the shop serves every row and file that it has acknowledged. A step that gives data up
 * brings it back with the command that Essaim has named.
 *
 * Sixteen seeds in a row cover git and directories, built and loaded databases, both drivers, and small disks.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import * as fc from 'fast-check'
import { eventually } from './cluster.ts'
import { findToken, withConsent } from './consent.ts'
import { MistakesScene, type ShopEdit } from './mistakes-scene.ts'

const DATA = '/var/lib/postgresql/data'
const DESTROY = 'psql -c "delete from items"; rm -f /uploads/*; sync -f /uploads'

interface Choices {
  readonly client: 'docker' | 'essaim'
  readonly volume: 'shop_db' | 'shop_uploads'
  /** What happens to that volume's node between a mistake and its fix. */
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

/** No client can ask here, so the node has to hold the new server back. */
function misplaceDatabase(scene: MistakesScene, client: Choices['client'], flags: string): Promise<void> {
  return scene.underWrites(async () => {
    await scene.run(`${client} service update --detach ${flags} shop_db`)
    await scene.untilUpdate('shop_db', 'paused')
    await scene.check()
    await scene.run(`${client} service rollback --detach shop_db`)
    await scene.untilUpdate('shop_db', 'rollback_completed')
  })
}

const toRenamed = (volume: Choices['volume']): ShopEdit =>
  volume === 'shop_db' ? { databaseVolume: 'db2' } : { uploadsVolume: 'uploads2' }

const SERVICES = { shop_db: 'shop_db', shop_uploads: 'shop_web' }

/** Each is one step, or two if it checks the shop in between. A mistake and its fix are one step. */
const EPISODES: Readonly<Record<string, (scene: MistakesScene, choices: Choices) => Promise<unknown>>> = {
  release: (scene) => scene.underWrites(() => scene.ship()),

  'new database image': async (scene) => {
    await scene.renewDatabase()
    await scene.underWrites(() => scene.ship())
  },

  'release and rollback': (scene) =>
    scene.underWrites(async () => {
      await scene.deploy()
      await scene.check()
      await scene.run('essaim stack rollback shop')
    }),

  'update and rollback of a service': (scene, { client, volume, delayMs }) =>
    scene.underWrites(async () => {
      const service = SERVICES[volume]
      await scene.run(`${client} service update --detach --env-add EDIT=${delayMs} ${service}`)
      await scene.untilUpdate(service, 'completed')
      await scene.check()
      await scene.run(`${client} service rollback --detach ${service}`)
      await scene.untilUpdate(service, 'rollback_completed')
    }),

  'power cut': (scene, { volume }) => scene.underWrites(() => disturb(scene, { volume, trouble: 'power cut' })),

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
    const fix = await destroyData(scene, choices.delayMs % 2 === 0)
    await disturb(scene, choices)
    await scene.run(fix)
  },

  'destructive entrypoint': async (scene, choices) => {
    assert.doesNotMatch(await scene.deploy({ atStart: DESTROY }), /no restore point|before the migration/)
    assert.notDeepEqual(await scene.listMissing(), [])
    await disturb(scene, choices)
    await scene.run('essaim stack rollback --data shop')
  },

  // The room suffices for the changes, but not for another copy of the database.
  'destructive migration on a tight disk': async (scene) => {
    await scene.deploy()
    await scene.check()
    await scene.whileTight(await scene.findOwner('shop_db'), 20, async () => {
      await scene.run(await destroyData(scene, true))
    })
  },

  'power cut during a point': async (scene, { volume, delayMs }) => {
    const making = scene.run('essaim volume point create --stack shop').catch(() => undefined)
    await delay(delayMs / 4)
    await disturb(scene, { volume, trouble: 'power cut' })
    await making
    await scene.check()
    const made = await eventually('a point', () => scene.run('essaim volume point create --stack shop'))
    const id = find(made, /manual-\w+/)
    await scene.run(`essaim exec shop_web.1 sh -c '${DESTROY}'`)
    await scene.run(`essaim volume restore --point ${id} shop_db shop_uploads; essaim volume point rm ${id}`)
  },

  'power cut during a rollback with data': async (scene, { volume, delayMs }) => {
    const fix = await destroyData(scene, true)
    await scene.run(`${fix} --detach`)
    await delay(delayMs)
    await disturb(scene, { volume, trouble: 'power cut' })
    if ((await scene.lastRelease()).State !== 'complete') await scene.run(fix)
  },

  'needless restore': async (scene, choices) => {
    await scene.deploy()
    await scene.check()
    const output = await scene.run(`essaim volume restore ${choices.volume}`)
    await disturb(scene, choices)
    await scene.run(find(output, /essaim volume restore --point .*/))
  },

  'renamed volume': async (scene, { volume }) => {
    await scene.underWrites(async () => findToken(await refusalOf(scene.deploy(toRenamed(volume)))))
  },

  'renamed volume with consent': async (scene, { volume }) => {
    // A token expires when a release completes, and that of an earlier `service update` stays open for some seconds.
    await scene.lastRelease()
    const token = findToken(await refusalOf(scene.deploy(toRenamed(volume))))
    const output = await scene.deploy(toRenamed(volume), `--confirm ${token}`)
    assert.notDeepEqual(await scene.listMissing(), [])
    const rollback = find(output, /essaim stack rollback [^"]+/)
    // It asks if the new volume has files by now.
    await scene.run(`${rollback} || ${withConsent(rollback)}`)
  },

  'removal of a volume at 0 replicas': async (scene, { client, volume }) => {
    const owner = await scene.findOwner(volume)
    await scene.run(`${client} service scale --detach ${SERVICES[volume]}=0`)
    await scene.untilUnused(owner, volume)
    const removal =
      client === 'docker' ? owner.docker('volume', 'rm', '--force', volume) : scene.run(`essaim volume rm ${volume}`)
    find(await refusalOf(removal), /in use/)
    await owner.docker('volume', 'prune', '--force', '--filter', 'all=true')
    await scene.run(`${client} service scale --detach ${SERVICES[volume]}=1`)
  },

  'other directory for the database': (scene, { client }) =>
    misplaceDatabase(scene, client, `--env-add PGDATA=${DATA}/new`),

  'other volume for the database': (scene, { client }) =>
    misplaceDatabase(scene, client, `--mount-add source=shop_other,target=${DATA}`),

  prune: (scene, { client }) => scene.run(`${client} volume prune --force --filter all=true`),

  'removed stack and volume': async (scene, { client, volume, trouble }) => {
    const owner = await scene.findOwner(volume)
    await scene.run(`${client} stack rm shop`)
    await scene.untilUnused(owner, volume)
    await eventually('the removal', () =>
      client === 'docker'
        ? owner.docker('volume', 'rm', volume)
        : scene.run(`essaim volume rm ${volume}@${owner.name}`),
    )
    await eventually('the removed volume to be listed', () => scene.run(`essaim volume history | grep ' ${volume} '`))
    if (trouble === 'power cut') await scene.cutPower(owner)
    await scene.run(`essaim volume restore ${volume}`)
    await scene.deploy()
  },
}

const CHOICES = fc.record({
  client: fc.constantFrom('docker', 'essaim'),
  volume: fc.constantFrom('shop_db', 'shop_uploads'),
  trouble: fc.constantFrom('none', 'drain', 'power cut'),
  delayMs: fc.nat(5_000),
})

/** Every episode comes once, in a random order, before any comes again. */
async function generateEpisodes(
  seed: number,
  count: number,
  only: string,
): Promise<readonly (Choices & { readonly name: string })[]> {
  const options = { numRuns: count, seed, unbiased: true }
  const kinds = Object.keys(EPISODES).filter((name) => new RegExp(only).test(name))
  const names = (await fc.sample(fc.shuffledSubarray(kinds, { minLength: kinds.length }), options)).flat()
  return (await fc.sample(CHOICES, options)).map((choices, index) => ({ name: names[index]!, ...choices }))
}

async function printState(scene: MistakesScene): Promise<void> {
  for (const command of ['stack history shop', 'stack ps --no-trunc shop', 'volume ls --all-nodes'])
    console.log(await scene.run(`essaim ${command} || true`))
  for (const host of scene.git.cluster.hosts) console.log(`--- ${host.name}\n${host.log().slice(-3_000)}`)
}

interface Selection {
  readonly seed: number
  readonly stepCount: number
  /** A pattern for the names of the episodes. */
  readonly only: string
}

export function testMistakes({ seed, stepCount, only }: Selection): void {
  test(`no acknowledged row or file is lost in ${stepCount} generated steps of seed ${seed}`, async () => {
    const driver = seed & 4 ? 'replicated' : 'local'
    await using scene = await MistakesScene.start({
      followsGit: (seed & 1) > 0,
      buildsDatabase: (seed & 2) > 0,
      driver,
      diskSize: driver === 'local' && seed & 8 ? '2G' : '16G',
    })
    try {
      await scene.renewDatabase()
      await scene.deploy()
      await scene.check()
      // The image appends to pg_hba.conf without a sync, as the official one does. A power cut would lock all clients
      // out.
      await scene.run(`essaim exec shop_db.1 sync ${DATA}/pg_hba.conf`)
      const lastCheck = scene.checkCount + stepCount
      for (const episode of await generateEpisodes(seed, stepCount, only)) {
        console.log(JSON.stringify(episode))
        await EPISODES[episode.name]!(scene, episode)
        await scene.check()
        if (scene.checkCount >= lastCheck) break
      }
    } catch (error) {
      await printState(scene)
      throw error
    }
  })
}

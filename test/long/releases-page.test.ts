/** Runs the commands of docs/guides/releases.md on an ordinary project, with the mistakes of which the page warns. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { ROOT, TestCluster } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { Project } from '../kit/project.ts'
import { TestUsers } from '../kit/users.ts'

const PAGE = commandsOf(join(ROOT, 'docs/guides/releases.md'))

test('the guide to releases works for a deployer', async () => {
  await using cluster = await TestCluster.start({ name: 'e2relpg', hosts: ['m1'] })
  const m1 = cluster.host('m1')
  using users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), loadImages([m1], 'postgres', 'redis')])
  await users.run('local', 'essaim api enable; essaim http enable')
  // Without access to Docker Hub, the images have to be granted.
  const grants = '--domain "*.example.org" --image postgres --image redis'
  await users.add('ana', '--role deployer --stack shop --stack staging', grants)
  const project = new Project(users, 'shop')
  project.edit('.env', (text) => text.replace('hunter2', 'for-development'))
  const run = (script = ''): Promise<string> => project.run('ana', `exec 2>&1\n${script}`)
  const commands = (heading: string): readonly string[] =>
    PAGE.get(heading) ?? assert.fail(`no commands in "${heading}"`)
  const version = (): Promise<string> => m1.docker('exec', 'shop_web.1', 'cat', '/app/version')
  const sql = (stack: string, query: string): Promise<string> =>
    m1.docker('exec', `${stack}_db.1`, 'psql', '-U', 'postgres', '-Atc', query)
  const [deploy] = commands('Ship an application, and roll it back')
  const [diff] = commands('See what would change')
  const [setPassword] = commands("Keep production's variables in the cluster")

  assert.match(await run(setPassword), /There is no stack shop yet/)
  assert.match(await run(deploy), /Run shop_migrate: done[^]*Release 1 of shop is complete/)
  assert.equal(await m1.docker('exec', 'shop_db.1', 'printenv', 'POSTGRES_PASSWORD'), 'hunter2')
  project.edit('app/version', () => 'v1')
  assert.match(await run(diff), /~ service shop_web .*\n +~ image: build \w{12} -> \(a new build\)/)
  await run(deploy)

  assert.match(await run(commands('Change a variable').join('\n')), /no service uses .*STRIPE_KEY[^]*Nothing to change/)

  const [preview, back, toSecond] = commands('Roll back')
  assert.match(await run(preview), /~ service shop_web/)
  assert.match(await run(back), /Release 3 of shop: back to release 1/)
  assert.equal(await version(), 'v0')
  await run(toSecond)
  assert.equal(await version(), 'v1')

  {
    using _bug = project.edit('app/web.sh', () => 'exit 3')
    const { status, stderr } = await project.try('ana', deploy ?? '')
    assert.equal(status, 1)
    assert.match(
      stderr,
      /has failed: it exited with status 3\nthese services have rolled back by themselves: .*shop_web/,
    )
    assert.doesNotMatch(stderr, /rolled back by themselves: .*shop_migrate/)
    assert.equal(await version(), 'v1')
  }
  assert.match(
    await run(commands('List past releases').join('\n')),
    /^5 .* ana .* failed\n[^]*^Release 1 of shop: complete/m,
  )

  await sql('shop', 'CREATE TABLE sales AS SELECT 42 AS id')
  const early = await project.try('ana', 'essaim stack diff --data-from shop staging')
  assert.match(early.stderr, /staging does not get these variables of shop: DB_PASSWORD/)
  assert.match(await run(commands('Make a staging copy').join('\n')), /Release 1 of staging is complete/)
  assert.equal(await sql('staging', 'SELECT id FROM sales'), '42')

  await run('essaim stack env set shop DB_PASSWORD=another')
  assert.match(await run(diff), /shop_db: an existing database ignores a new POSTGRES_PASSWORD/)
  project.edit('compose.yaml', (text) => text.replace('    volumes:', '    volums:'))
  assert.match((await project.try('ana', diff ?? '')).stderr, /volums is not allowed \(did you mean volumes\?\)/)
})

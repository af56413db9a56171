/** The files that the previous build has sent to a volume survive the upgrade, and a fresh clone after it. */
// Needs: git
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { StackSpecs } from '../../src/shared/api-types/releases.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { eventually, PRODUCT, TestCluster } from '../kit/cluster.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { TestUsers } from '../kit/users.ts'

const WEB = {
  image: 'base:1',
  command: 'sleep 1d',
  stop_grace_period: '0s',
  volumes: ['./storage:/storage', './certs:/certs:ro'],
  deploy: { update_config: { monitor: '1ms' } },
}

test('files of unknown origin stay, an edit of a tracked one needs no consent, and another key does', async () => {
  await using cluster = await TestCluster.start({ name: 'filesup', hosts: ['m1'], product: buildPrevious() })
  const m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  const users = new TestUsers(cluster, m1)
  const run = (script: string): Promise<string> => users.run('local', `exec 2>&1\n${script}`)
  const essaim = `${PRODUCT}/bin/essaim`
  const deploy = `${essaim} stack deploy shop`
  const readStorage = () => users.run('local', `${essaim} exec shop_web sh -c 'cd /storage; echo $(grep -H "" *)'`)
  users.write('compose.yaml', JSON.stringify({ services: { web: WEB } }))
  await run('mkdir storage; echo 1 >storage/conf; git init -q; git add storage; echo alice >storage/key')
  await run('mkdir certs; echo 1 >certs/crt; git add certs; echo alice >certs/key')
  await run(`${buildPrevious()}/bin/essaim stack deploy --untracked ship shop`)

  // The previous build must also accept the manifest of the new client.
  await run(`echo 2 >storage/conf; ${deploy}`)
  assert.equal(await readStorage(), 'conf:2 key:alice')

  await m1.killDaemon('SIGTERM')
  m1.product = PRODUCT
  await m1.startDaemon()
  await eventually('the task', readStorage)
  await assert.rejects(run(`echo bob >storage/key; ${deploy}`), /does not track: key/)
  assert.match(await run(`rm storage/key; ${deploy}`), /Nothing to change/)
  await eventually(
    'the new feature level',
    async () => {
      const { body } = await m1.api('GET', '/stacks/shop')
      return (body as StackSpecs).FeatureLevel === FEATURE_LEVEL
    },
    120_000,
  )
  await assert.rejects(run(`rm certs/key; ${deploy}`), /replaces \.\/certs, whose files .* not recorded/)
  await run('echo alice >certs/key')
  await run(`echo 3 >storage/conf; echo 3 >storage/new; git add storage; ${deploy}`)
  assert.equal(await readStorage(), 'conf:3 key:alice new:3')
  const byOldClient = `git rm -q --cached storage/new; ${buildPrevious()}/bin/essaim stack deploy --untracked ./storage=skip shop`
  await assert.rejects(run(byOldClient), /could delete new from \.\/storage/)
  await run(`${essaim} stack rollback shop 1`)
  assert.equal(await readStorage(), 'conf:1 key:alice')
})

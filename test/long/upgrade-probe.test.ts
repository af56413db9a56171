/** Upgrades a machine with systemd to a version that can start no container, and to one that can. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PRODUCT } from '../kit/cluster.ts'
import { SystemdMachines } from '../kit/systemd-machine.ts'
import { TestRelease } from '../kit/test-release.ts'

const ESSAIM = `${PRODUCT}/bin/essaim`
const BREAK_CONMON = "sed -i 's/--api-version/--no-such-option/' dist/*.js"

test('an upgrade rolls back if only the old version can start containers', async () => {
  await using all = await SystemdMachines.start('probe', 1)
  const release = new TestRelease(all.directory)
  await all.run(`${ESSAIM} swarm init --ssh root@192.0.2.11 --package ${release.current}`)
  const upgradeTo = (file: string) => all.try(`${ESSAIM} swarm upgrade --package ${file} 2>&1`)

  const broken = await upgradeTo(release.change('98.0.0', BREAK_CONMON))
  assert.match(broken.stdout, /the new version cannot start containers.*All nodes have their old packages/)
  assert.equal(broken.status, 1)

  const working = await upgradeTo(release.change('98.0.1', 'true'))
  assert.equal(working.status, 0, working.stdout)
})

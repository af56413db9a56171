/** Runs each command of docs/guides/install.md on five Debian machines that have the addresses of the page. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { ROOT, eventually } from '../kit/cluster.ts'
import { CHECKOUT, DebianMachines, type DebianMachine } from '../kit/debian-machine.ts'
import { commandsOf } from '../kit/page.ts'

const PACKAGE = 'essaim_0.8.0_amd64.deb'

test('the installation guide takes five empty machines to a rolling update', async () => {
  await using all = await DebianMachines.start('e2page', '192.0.2', 5)
  const commands = [...commandsOf(join(ROOT, 'docs/guides/install.md'))]
    .filter(([heading]) => /^\d\. /.test(heading))
    .flatMap(([, lines]) => lines)
  const [first, second, third, fourth, fifth] = all.machines as [
    DebianMachine,
    DebianMachine,
    DebianMachine,
    DebianMachine,
    DebianMachine,
  ]
  /** Returns the page's next command, and asserts that it starts as expected. */
  const next = (start: string): string => {
    const command = commands.shift() ?? ''
    assert.ok(command.startsWith(start), `${command} instead of ${start}`)
    return command
  }
  await first.run(`cd ${CHECKOUT}; ${next('npm run package')} -- --compression none --out /root`)
  await first.host.run(['cp', join(first.root, 'root', PACKAGE), all.directory])
  // These machines have no mirror, and only the packages of the host.
  const installs = next('apt-get install').replace('install', 'install --yes -qq --no-install-recommends')
  const checks = next('essaim system check')
  for (const machine of all.machines) {
    await machine.host.run(['cp', join(all.directory, PACKAGE), join(machine.root, 'root', PACKAGE)])
    await machine.run(`cd /root; DEBIAN_FRONTEND=noninteractive ${installs} 2>&1`)
    await machine.start()
  }
  await first.run(checks)
  assert.match(await first.run(next('essaim swarm init')), /Swarm initialized/)
  const manager = await first.run(next('essaim swarm join-token --quiet manager'))
  const worker = await first.run(next('essaim swarm join-token --quiet worker'))
  const joins = next('essaim swarm join --token')
  for (const machine of [second, third])
    assert.match(await machine.run(joins.replace('SWMTKN-1-…', manager.trim())), /joined a swarm as a manager/)
  for (const machine of [fourth, fifth])
    assert.match(await machine.run(joins.replace('SWMTKN-1-…', worker.trim())), /joined a swarm as a worker/)
  const nodes = next('essaim node ls')
  await eventually('five nodes to be ready', async () =>
    /^(?=([^]*Ready){5})(?=([^]*Reachable){2})[^]*Leader/.test(await second.run(nodes)),
  )
  await second.run(next('/usr/lib/essaim/deploy/examples/demo-image.sh'))
  await second.run(next('essaim compose'))
  assert.match(await third.run(next('essaim stack ps')), /(demo_web\.\d.*Running[^]*){3}/)
  assert.match(
    await all.network.runOutside(next('curl').split(' ')),
    /^task demo_web\.\d\.\w+ on node m\d serves client 192\.0\.2\.1$/m,
  )
  assert.match(await third.run(next('essaim service scale')), /converged/)
  assert.match(await first.run(next('essaim service update')), /converged/)
  assert.match(await all.network.runOutside(next('curl').split(' ')), /, updated$/m)
  assert.deepEqual(commands, [])
})

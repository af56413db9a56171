/**
 * Runs each command of "From a checkout" in docs/guides/install.md: deploy/install.sh builds, installs and removes the
 * package on each machine.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { ROOT } from '../kit/cluster.ts'
import { CHECKOUT, DebianMachines, type DebianMachine } from '../kit/debian-machine.ts'
import { commandsOf } from '../kit/page.ts'

test('deploy/install.sh installs a cluster from a checkout, with one command for each machine', async () => {
  await using all = await DebianMachines.start('longinst', '192.0.2', 2)
  const commands = commandsOf(join(ROOT, 'docs/guides/install.md')).get('From a checkout') ?? []
  const [begins = '', tokens = '', joins = '', uninstalls = '', purges = ''] = commands
  assert.equal(commands.length, 5)
  const [first, second] = all.machines as [DebianMachine, DebianMachine]
  const fromCheckout = async (machine: DebianMachine, command: string): Promise<string> => {
    await assert.rejects(machine.run(`cd ${CHECKOUT}; ${command} 2>&1`), ({ stdout }: { stdout: string }) =>
      /no systemd.*: start \/usr\/sbin\/essaimd, then run this script again/.test(stdout),
    )
    await machine.start()
    return machine.run(`cd ${CHECKOUT}; ${command} 2>&1`)
  }
  assert.match(await fromCheckout(first, begins), /Swarm initialized/)
  const token = (await first.run(tokens)).trim()
  assert.match(await fromCheckout(second, joins.replace('SWMTKN-1-…', token)), /joined a swarm as a worker/)
  for (const machine of [second, first]) {
    await machine.run('essaim swarm leave --force')
    await machine.stop()
    await machine.run(
      `cd ${CHECKOUT}; ${uninstalls}; test ! -e /usr/bin/essaim; test -e /var/lib/essaim/containers; ${purges}; test ! -e /var/lib/essaim/containers`,
    )
  }
})

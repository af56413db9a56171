/**
 * Installs the package, runs a service, upgrades it under a running container, and purges it. ESSAIM_TEST_SYSTEM names
 * the root of the system; the default is this machine's.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { ROOT } from '../kit/cluster.ts'
import { DebianMachines, type DebianMachine } from '../kit/debian-machine.ts'

const PACKAGE = 'essaim_0.1.0_amd64.deb'

test('the package can be installed, used, upgraded and removed', async () => {
  await using all = await DebianMachines.start('system', '192.0.2', 1, process.env['ESSAIM_TEST_SYSTEM'])
  const [machine] = all.machines as [DebianMachine]
  execFileSync(process.execPath, [join(ROOT, 'deploy/package/main.ts'), '--compression', 'none', '--out', all.folder])
  await machine.host.run(['cp', join(all.folder, PACKAGE), join(machine.root, 'root')])
  const installs = `cd /root; DEBIAN_FRONTEND=noninteractive apt-get install --yes --reinstall ./${PACKAGE} 2>&1`
  await machine.run(installs)
  await machine.start()
  await machine.run('essaim system check')
  await machine.run('essaim swarm init --advertise-addr 192.0.2.11; /usr/lib/essaim/deploy/examples/demo-image.sh')
  await machine.run('essaim stack deploy --detach=false --compose-file /usr/lib/essaim/deploy/examples/demo.yaml demo')
  const answers = (): Promise<string> =>
    all.network.runOutside(['curl', '--silent', '--max-time', '3', 'http://192.0.2.11:8080/'])
  assert.match(await answers(), /^task demo_web\.\d\.\w+ on node m1 answers client 192\.0\.2\.1$/m)
  assert.match(
    await machine.run('essaim run --rm --memory 32m --cpus 0.5 essaim/demo:1 cat /proc/self/status'),
    /^Seccomp:\t2$/m,
  )
  const pids = 'essaim ps --quiet | sort | xargs essaim inspect --format {{.State.Pid}}'
  const before = await machine.run(pids)
  assert.match(before, /^(\d+\n){3}$/)
  await machine.stop()
  await machine.run(installs)
  await machine.start()
  assert.equal(await machine.run(pids), before)
  assert.match(await answers(), /^task demo_web/m)
  await machine.stop()
  await machine.run('apt-get purge --yes essaim 2>&1; test ! -e /var/lib/essaim/containers; test ! -e /usr/lib/essaim')
})

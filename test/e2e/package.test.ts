/**
 * Installs the Debian package, upgrades it under a running container, removes it and purges it, on an overlay of this
 * machine's root.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { DEMO_IMAGE_CHANGES, writeDemoRootfs } from '../../deploy/quickstart/demo-image.ts'
import { ROOT, eventually } from '../kit/cluster.ts'
import { DebianMachines, type DebianMachine } from '../kit/debian-machine.ts'

let all: DebianMachines
let machine: DebianMachine

before(async () => {
  all = await DebianMachines.start('e2deb', '198.18.98', 1)
  machine = all.machines[0]!
})
after(() => all[Symbol.asyncDispose]())

/** Runs in the machine that the package is installed on. */
const run = (script: string): Promise<string> => machine.run(script)

test('the package is built, installs, and runs a container', async () => {
  execFileSync(process.execPath, [
    join(ROOT, 'deploy/package/main.ts'),
    '--compression',
    'none',
    '--out',
    all.directory,
  ])
  const [file = ''] = readdirSync(all.directory).filter((name) => name.startsWith('essaim_'))
  await machine.host.run(['cp', join(all.directory, file), join(machine.root, 'tmp/essaim.deb')])
  await run(`dpkg --install /tmp/essaim.deb`)
  assert.match(await run('getent group essaim'), /^essaim:/)
  await machine.start()
  const { directory: image, archive } = await writeDemoRootfs()
  try {
    await machine.host.run(['cp', archive, join(machine.root, 'tmp/image.tar')])
    const changes = DEMO_IMAGE_CHANGES.map((change) => `--change '${change}'`).join(' ')
    await run(`essaim image import ${changes} /tmp/image.tar box:1 && essaim run --detach --name lives box:1`)
  } finally {
    rmSync(image, { recursive: true })
  }
})

test('an upgrade leaves containers running', async () => {
  const pid = (await run('essaim inspect --format {{.State.Pid}} lives')).trim()
  await machine.stop()
  await run('dpkg --install /tmp/essaim.deb')
  await machine.start()
  assert.equal((await run('essaim inspect --format "{{.State.Pid}} {{.State.Running}}" lives')).trim(), `${pid} true`)
})

test('the package replaces a version before 0.7.0, except in a rolling upgrade', async () => {
  const readStatus = async () => (await run("dpkg-query --show --showformat '${Version} ${Status}' essaim")).trim()
  const setVersion = (version: string) =>
    run(`sed -i '/^Package: essaim$/,/^$/s/^Version: .*/Version: ${version}/' /var/lib/dpkg/status`)
  await setVersion('0.6.0')
  await run('mkdir -p /var/lib/essaim-packages/1; touch /var/lib/essaim-packages/1/installing')
  assert.match(await run('! dpkg --install /tmp/essaim.deb 2>&1'), /Essaim 0\.6\.0 cannot be upgraded while it runs/)
  assert.equal(await readStatus(), '0.6.0 install ok installed')
  await setVersion('0.7.0')
  await run('dpkg --install /tmp/essaim.deb')

  await setVersion('0.6.0')
  await run('rm -r /var/lib/essaim-packages')
  await run('dpkg --install /tmp/essaim.deb')
})

test('essaim-docker takes the place of docker: its command, its socket and its group', async () => {
  const [file = ''] = readdirSync(all.directory).filter((name) => name.startsWith('essaim-docker_'))
  await machine.host.run(['cp', join(all.directory, file), join(machine.root, 'tmp/essaim-docker.deb')])
  assert.match(
    await run('dpkg --install /tmp/essaim-docker.deb 2>&1 || true'),
    /essaim-docker conflicts with docker/,
    'the package of the tests is there',
  )
  await run('dpkg --remove --force-depends docker.io && dpkg --install /tmp/essaim-docker.deb')
  try {
    assert.match(await run('/usr/bin/docker ps --format {{.Names}}'), /^lives$/m)
    assert.match(
      await run('curl --silent --unix-socket /var/run/docker.sock http://engine/containers/json'),
      /"\/lives"/,
    )
    // ssh:// contexts run this command on the remote machine.
    assert.match(
      await run(
        "printf 'GET /_ping HTTP/1.1\\r\\nHost: engine\\r\\nConnection: close\\r\\n\\r\\n' | /usr/bin/docker system dial-stdio",
      ),
      /^HTTP\/1\.1 200 OK[^]*OK$/,
    )
    const group = async (name: string): Promise<string | undefined> => (await run(`getent group ${name}`)).split(':')[2]
    assert.equal(await group('docker'), await group('essaim'))
  } finally {
    await run('dpkg --purge essaim-docker')
  }
  assert.equal(await run('ls /usr/bin/docker /run/docker.sock 2>/dev/null || true; getent group docker || true'), '')
})

test('removing the package stops containers and keeps the data; purging deletes the data', async () => {
  const pid = (await run('essaim inspect --format {{.State.Pid}} lives')).trim()
  await machine.stop()
  await run('dpkg --remove essaim')
  // The container was killed, but its new parent must still reap it.
  await eventually('the container to end', async () => !existsSync(`/proc/${pid}`))
  assert.equal(await run('ls /run/essaim 2>/dev/null || true; nft list tables | grep essaim || true'), '')
  assert.match(await run('ls /var/lib/essaim'), /containers/)
  await run('dpkg --purge essaim')
  const left = await machine.host.run([
    'sh',
    '-c',
    `cd ${machine.layer} && find . -path ./var/lib/dpkg -prune -o -path ./var/log -prune -o -type f -print | grep -i essaim || true; ls ${machine.root}/var/lib/essaim 2>/dev/null || true`,
  ])
  assert.equal(left, '')
  assert.equal(await run('getent group essaim || true'), '')
})

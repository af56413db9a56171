/**
 * Installs a release with apt-get, runs a service, upgrades it under a running container, and purges it.
 * scripts/test-systems.sh sets ESSAIM_TEST_SYSTEM to the root of the system, and ESSAIM_TEST_RELEASE to the directory
 * that `npm run release` has written.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { eventually, ROOT } from '../kit/cluster.ts'
import { DebianMachines, type DebianMachine } from '../kit/debian-machine.ts'
import { commandsOf } from '../kit/page.ts'

const RELEASE = process.env['ESSAIM_TEST_RELEASE'] ?? assert.fail('run this file with npm run test:systems')
const SYSTEM = process.env['ESSAIM_TEST_SYSTEM']
const ADDRESS = 'http://127.0.0.1:8000'
const PAGE = commandsOf(join(ROOT, 'docs/reference/package.md')).get('Install from an apt repository') ?? []
/** The page's commands, as a script that asks nothing. */
const INSTALL = [`export DEBIAN_FRONTEND=noninteractive; exec 2>&1`, ...PAGE]
  .join('\n')
  .replaceAll('ADDRESS', ADDRESS)
  .replace('apt-get install', 'apt-get install --yes')

/** Serves a copy of the release from /srv of the machine, which then knows no other repository. */
async function serveRelease(machine: DebianMachine): Promise<void> {
  await machine.host.run(['cp', '--recursive', `${RELEASE}/.`, join(machine.root, 'srv')])
  await machine.run('rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/*')
  const server = ['busybox', 'httpd', '-f', '-p', '127.0.0.1:8000', '-h', '/srv']
  machine.host.spawn(['chroot', '--userspec=65534:65534', machine.root, ...server], { logFile: '/dev/null' })
  await eventually('the web server', async () => (await machine.run(`curl -s ${ADDRESS}/essaim.asc || true`)) !== '')
}

test('the bill of materials of a package names the npm packages in its files, and those of the dashboard', () => {
  const shell = (script: string): string => execFileSync('sh', ['-ec', script], { cwd: RELEASE, encoding: 'utf8' })
  for (const architecture of ['amd64', 'arm64']) {
    const file = `essaim_*_${architecture}.deb`
    const { components } = JSON.parse(shell(`cat sbom/${file}.cdx.json`)) as { components: { name: string }[] }
    const copied = shell(`dpkg-deb --contents pool/${file}`)
    // esbuild begins each module with its path, as a comment.
    const bundled = shell(
      `dpkg-deb --fsys-tarfile pool/${file} | tar -xO --wildcards '*/dist/*.js' | grep -a '^// node_modules/'`,
    )
    const found = new Set(`${copied}${bundled}`.match(/(?<=node_modules\/)(@[\w.-]+\/)?[\w.-]+(?=\/)/g))
    assert.ok(found.has('level') && found.has('pino'))
    const listed = new Set(components.map(({ name }) => name))
    assert.deepEqual([...found.difference(listed)], [])
    assert.ok(listed.has('preact') && !listed.has('eslint'))
    const extract = `dpkg-deb --fsys-tarfile pool/${file} | tar -xO --wildcards`
    assert.match(shell(`${extract} '*/dist/licences.txt'`), /pino/)
    assert.match(shell(`${extract} '*/dashboard/licences.txt.gz' | gunzip`), /preact/)
  }
})

test('the checksums of a release are signed, and each package has the programs of its architecture', () => {
  const script = `export GNUPGHOME=$(mktemp -d); trap 'rm -r $GNUPGHOME' EXIT
    gpg --dearmor <essaim.asc >$GNUPGHOME/key.gpg; gpgv --keyring $GNUPGHOME/key.gpg SHA256SUMS.asc SHA256SUMS
    sha256sum --check SHA256SUMS`
  const checked = execFileSync('sh', ['-ec', script], { cwd: RELEASE, encoding: 'utf8', stdio: 'pipe' })
  assert.equal(checked.match(/: OK$/gm)?.length, 7)
  // Byte 18 of an ELF file names its architecture.
  const printArchitecture = `--to-command='od -An -tu1 -j18 -N1; cat >/dev/null' --wildcards '*.node' '*/bin/node'`
  for (const [architecture, code] of Object.entries({ amd64: '62', arm64: '183' })) {
    const file = `$(sed -n 's/^Filename: \\(.*essaim_.*\\)/\\1/p' dists/stable/main/binary-${architecture}/Packages)`
    const codes = execFileSync('sh', ['-ec', `dpkg-deb --fsys-tarfile ${file} | tar -x ${printArchitecture}`], {
      cwd: RELEASE,
    })
    assert.deepEqual(new Set(codes.toString().match(/\d+/g)), new Set([code]), architecture)
  }
})

test('apt-get refuses a release in which a package or a list was changed', async () => {
  await using all = await DebianMachines.start('forged', '192.0.2', 1, SYSTEM)
  const [machine] = all.machines as [DebianMachine]
  await serveRelease(machine)
  const refusal = (): Promise<string> => machine.run(`sh -ec "$(cat <<'END'\n${INSTALL}\nEND\n)" || true`)
  await machine.run('for deb in /srv/pool/*; do echo forged | dd of=$deb bs=1 seek=999 conv=notrunc status=none; done')
  assert.match(await refusal(), /Hash Sum mismatch/)
  await machine.run('sed -i s/^Label:.*/Label:forged/ /srv/dists/stable/InRelease; rm -r /var/lib/apt/lists/*')
  assert.match(await refusal(), /is not signed/)
  await machine.run('test ! -e /usr/bin/essaim')
})

test('a release can be installed with apt-get, used, upgraded and removed', async () => {
  await using all = await DebianMachines.start('system', '192.0.2', 1, SYSTEM)
  const [machine] = all.machines as [DebianMachine]
  await serveRelease(machine)
  await machine.run(INSTALL)
  await machine.start()
  await machine.run('essaim system check')
  await machine.run('essaim swarm init --advertise-addr 192.0.2.11; /usr/lib/essaim/deploy/examples/demo-image.sh')
  await machine.run('essaim stack deploy --detach=false --compose-file /usr/lib/essaim/deploy/examples/demo.yaml demo')
  const fetchResponses = (): Promise<string> =>
    all.network.runOutside(['curl', '--silent', '--max-time', '3', 'http://192.0.2.11:8080/'])
  assert.match(await fetchResponses(), /^task demo_web\.\d\.\w+ on node m1 serves client 192\.0\.2\.1$/m)
  assert.match(
    await machine.run('essaim run --rm --memory 32m --cpus 0.5 essaim/demo:1 cat /proc/self/status'),
    /^Seccomp:\t2$/m,
  )
  const pids = 'essaim ps --quiet | sort | xargs essaim inspect --format {{.State.Pid}}'
  const before = await machine.run(pids)
  assert.match(before, /^(\d+\n){3}$/)
  await machine.stop()
  await machine.run('DEBIAN_FRONTEND=noninteractive apt-get install --yes --reinstall essaim 2>&1')
  await machine.start()
  assert.equal(await machine.run(pids), before)
  assert.match(await fetchResponses(), /^task demo_web/m)
  await machine.stop()
  await machine.run('apt-get purge --yes essaim 2>&1; test ! -e /var/lib/essaim/containers; test ! -e /usr/lib/essaim')
})

/** The installation's scripts with the real apt and dpkg, on an empty system that has never updated its lists. */
// Needs: python3
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { INSTALL_DEPENDENCIES } from '../../../src/machines/scripts.ts'
import { runCommand } from '../../kit/cluster.ts'

/** Writes new.deb, which depends on the only package of a repository. */
const CREATE_SYSTEM = String.raw`
mkdir -p etc/apt/apt.conf.d etc/apt/preferences.d var/lib/dpkg var/lib/apt/lists/partial var/cache/apt/archives/partial \
  var/log/apt repository
touch var/lib/dpkg/status
pack() {
  mkdir -p "trees/$1/DEBIAN"; touch "trees/$1/$1-is-installed"
  printf "Package: $1\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n$3" >"trees/$1/DEBIAN/control"
  dpkg-deb --build "trees/$1" "$2" >/dev/null
}
pack essaim new.deb 'Depends: needed\n'
pack needed repository/needed.deb
cd repository
printf '%s\nFilename: needed.deb\nSize: %s\nSHA256: %s\n' "$(dpkg-deb --field needed.deb)" "$(stat -c %s needed.deb)" \
  "$(sha256sum needed.deb | cut -c -64)" >Packages`

function createSystem(t: TestContext, repository: string) {
  const root = mkdtempSync(join(tmpdir(), 'apt-'))
  t.after(() => rmSync(root, { recursive: true }))
  execFileSync('sh', ['-ec', CREATE_SYSTEM], { cwd: root })
  writeFileSync(join(root, 'etc/apt/sources.list'), `deb [trusted=yes] copy:${root}/${repository} ./\n`)
  const options = `Dir "${root}"; APT::Sandbox::User "root"; DPkg::Options { "--root=${root}"; "--log=/dev/null"; };`
  writeFileSync(join(root, 'apt.conf'), options)
  const env = { APT_CONFIG: join(root, 'apt.conf') }
  return { root, install: (script: string) => runCommand('sh', ['-ec', `cd ${root}\n${script}`], { env }) }
}

const APT_GET = join(import.meta.dirname, '../../../scripts/apt-get.sh')
const INSTALLERS = {
  'an installation': INSTALL_DEPENDENCIES,
  "the checkout's apt-get.sh": `${APT_GET} update || true; ${APT_GET} install -y needed`,
}
const LOCKS = ['var/lib/apt/lists/lock', 'var/cache/apt/archives/lock', 'var/lib/dpkg/lock-frontend']

for (const [installer, script] of Object.entries(INSTALLERS)) {
  for (const lock of LOCKS)
    test(`${installer} waits while another program holds ${lock}`, async (t) => {
      const { root, install } = createSystem(t, 'repository')
      const hold =
        'import fcntl, sys, time; f = open(sys.argv[1], "w"); fcntl.lockf(f, fcntl.LOCK_EX); print(flush=True); time.sleep(4)'
      await once(spawn('python3', ['-c', hold, join(root, lock)]).stdout, 'data')
      const { status, stderr } = await install(script)
      assert.equal(status, 0, stderr)
      assert.ok(existsSync(join(root, 'needed-is-installed')))
    })

  test(`${installer} that fails for lack of lists shows why their update has failed`, async (t) => {
    const { status, stderr } = await createSystem(t, 'unreachable').install(script)
    assert.equal(status, 100)
    assert.match(stderr, /Failed to fetch copy:.*unreachable/)
  })
}

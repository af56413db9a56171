/** Installs the package over SSH on a machine with systemd that has Docker's runc, and neither crun nor tini. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { PRODUCT, ROOT } from '../kit/cluster.ts'
import { SystemdMachines, type SystemdMachine } from '../kit/systemd-machine.ts'

const INIT = `${PRODUCT}/bin/essaim swarm init --ssh root@192.0.2.11 --package essaim_*.deb`

/** Tests have no mirror. So the two packages go into a repository on the machine, and runc only has to be registered. */
const LIKE_A_DOCKER_HOST = String.raw`mkdir /srv/packages; cd /srv/packages
  for name in crun tini; do
    mkdir -p $name/DEBIAN
    cp --parents $(dpkg --listfiles $name | grep ^/usr/bin/) $name
    dpkg --status $name | grep -v ^Status: >$name/DEBIAN/control
    dpkg-deb --build $name
    dpkg-deb --field $name.deb >>Packages
    printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' $name.deb $(stat -c %s $name.deb) "$(sha256sum $name.deb)" >>Packages
    dpkg --purge $name
  done
  echo 'deb [trusted=yes] file:/srv/packages ./' >/etc/apt/sources.list
  mkdir -p runc/DEBIAN
  printf 'Package: runc\nVersion: 1.1.5\nArchitecture: all\nMaintainer: test\nDescription: runc\n' >runc/DEBIAN/control
  dpkg-deb --build runc
  dpkg --install runc.deb`

let all: SystemdMachines
let machine: SystemdMachine

before(async () => {
  all = await SystemdMachines.start('beside', 1)
  machine = all.machines[0]!
  await machine.run(LIKE_A_DOCKER_HOST)
  await all.run(`node ${ROOT}/deploy/package/main.ts --compression none --out .`)
})
after(() => all[Symbol.asyncDispose]())

test("an installation whose daemon does not start shows the daemon's reason, also at the second attempt", async () => {
  await machine.run(`mkdir /etc/essaim; echo '{"default-runtime": "youki"}' >/etc/essaim/daemon.json`)
  for (const attempt of ['first', 'second']) {
    const { status, stderr } = await all.try(INIT)
    console.log(stderr)
    assert.equal(status, 1, attempt)
    assert.match(stderr, /essaimd did not start: .*'youki' does not exist/)
  }
})

test('without that fault, the same command makes a node that runs containers with crun and --init', async () => {
  await machine.run('rm /etc/essaim/daemon.json')
  await all.run(INIT)
  await machine.run('/usr/lib/essaim/deploy/examples/demo-image.sh')
  assert.equal(await machine.run('essaim run --rm --init essaim/demo:1 cat /proc/1/comm'), 'docker-init')
})

test('on a public address, a new swarm is encrypted if the kernel can, unless a flag says otherwise', async () => {
  await machine.run(
    'ip link add public up type veth peer far; ip link set far up; ip address add 198.20.0.1/32 dev public',
  )
  const cases = [
    { flags: '--advertise-addr public:2377', kernel: 'true', says: /will be encrypted/, option: 'true' },
    { flags: '--advertise-addr 198.20.0.1 --encrypt=false', kernel: 'true', says: /are not encrypted/, option: '' },
    { flags: '--data-path-addr 198.20.0.1', kernel: 'false', says: /has no WireGuard to encrypt/, option: '' },
  ]
  for (const { flags, kernel, says, option } of cases) {
    // All machines have the kernel of this one, so a wrapper answers the check for WireGuard.
    const wrapper = `#!/bin/sh\ncase $* in *"probe type wireguard") exec ${kernel} ;; esac\nexec /usr/bin/ip "$@"`
    await machine.run(`echo '${wrapper}' | install /dev/stdin /usr/local/sbin/ip; essaim swarm leave --force`)
    assert.match(await all.run(`rm -r docker; ${PRODUCT}/bin/essaim swarm init --ssh root@192.0.2.11 ${flags}`), says)
    assert.equal(await machine.run(`essaim network inspect --format '{{or .Options.encrypted ""}}' ingress`), option)
  }
})

/**
 * Links, driver options and the settings of the default bridge, as docs/reference/network-options.md describes them.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'
import { dockerOf } from './docker-client.ts'

const machine = new Machine('n')
const outside = new Machine('w')
const daemon = machine.daemon()
const docker = dockerOf(daemon)
const BRIDGE = 'com.docker.network.bridge'

const sh = (script: string, host = machine): string => host.run('sh', '-ec', script)
const inside = (name: string, script: string): Promise<string> => docker(`exec ${name} sh -c`, script)
const addressOf = (name: string): Promise<string> =>
  docker(`inspect ${name} -f`, '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}')
const subnetsOf = (network: string): Promise<string> =>
  docker(`network inspect ${network} -f`, '{{range .IPAM.Config}}{{.Subnet}} {{.Gateway}} {{end}}')
/** Returns the response of a server, or '' if there is none. */
const ask = (host: Machine, target: string): string => sh(`busybox nc -w 2 ${target} 2>/dev/null || true`, host)

/** Starts a container that responds with its name on the ports 80 and 81. */
async function serve(name: string, options: string): Promise<void> {
  await docker(
    `run -d --name ${name} ${options} box:1 sh -c`,
    `nc -ll -p 81 -e echo ${name} & exec nc -ll -p 80 -e echo ${name}`,
  )
  await listening(name)
}

const listening = (name: string): Promise<string> =>
  eventually(`${name} to listen`, () => inside(name, 'nc 127.0.0.1 80 && nc 127.0.0.1 81'))

async function restart(line: string): Promise<void> {
  await daemon.end()
  await daemon.start({ flags: line.split(' ') })
}

before(async () => {
  sh(`ip link add wan type veth peer name wan netns ${outside.name}; ip link set wan up`)
  sh(
    'ip address add 198.51.100.1/24 dev wan; ip address add 198.51.100.7/24 dev wan; ip address add fd00:51::1/64 dev wan nodad',
  )
  sh('ip link set wan up; ip address add 198.51.100.2/24 dev wan; ip address add fd00:51::2/64 dev wan nodad', outside)
  sh('ip route add default via 198.51.100.1', outside)
  outside.spawn(process.execPath, '-e', 'net.createServer((c) => c.end(c.remoteAddress)).listen(90, "0.0.0.0")')
  const file = join(machine.directory, 'daemon.json')
  const settings = {
    'fixed-cidr': '10.70.0.0/24',
    ipv6: true,
    bip6: 'fd00:70::9/64',
    'default-address-pools': [{ base: 'fd00:71::/48', size: 112 }],
    'default-network-opts': { bridge: { 'com.docker.network.driver.mtu': '1300' } },
  }
  writeFileSync(file, JSON.stringify(settings))
  await daemon.start({ flags: ['--config-file', file] })
  await daemon.importBox(['sh', 'nc', 'echo', 'cat', 'ip', 'grep'])
})
after(async () => {
  await machine.remove()
  await outside.remove()
})

test('--fixed-cidr and --bip6 give the default bridge its addresses, which host-gateway stands for', async () => {
  assert.equal(await subnetsOf('bridge'), '10.70.0.0/24 10.70.0.1 fd00:70::/64 fd00:70::9')
  const hosts = await docker(
    'run --rm --add-host a:1.2.3.4 --add-host b:::2 --add-host c:host-gateway -h me.example box:1 cat /etc/hosts',
  )
  assert.match(
    hosts,
    /^127.0.0.1\tlocalhost\n.*\n1.2.3.4\ta\n::2\tb\n10.70.0.1\tc\nfd00:70::9\tc\n10.70.0.2\tme.example me\n/s,
  )
  assert.doesNotMatch(await docker('run --rm --sysctl net.ipv6.conf.all.disable_ipv6=1 box:1 cat /etc/hosts'), /::/)
})

test('a link follows its target through a restart and a new name, until it is removed', async () => {
  await serve('db', '--network bridge')
  await serve('web', '--link db:store')
  await inside('web', 'echo "192.0.2.1 mine" >>/etc/hosts')
  const old = await addressOf('db')
  await docker('rename db db2')
  await docker('restart -t 0 db2')
  await listening('db2')
  assert.notEqual(await addressOf('db2'), old)
  assert.equal(await inside('web', `nc store 80; grep -w -e mine -e ${old} /etc/hosts`), 'db\n192.0.2.1 mine')
  assert.equal(await docker('inspect -f {{.HostConfig.Links}} web'), '[/db2:/web/store]')
  assert.equal(await docker('ps --no-trunc -f name=db2 --format {{.Names}}'), 'db2,web/store')
  await docker('rm --link /web/store')
  assert.equal(await docker('inspect -f {{.HostConfig.Links}} web'), '[]')
  await docker('rm -f db2')
})

test('a running container gets the names and links of a network that it joins', async () => {
  await docker('network create -o com.docker.network.container_iface_prefix=net front')
  await docker('network connect --link later:alias front web')
  await serve('later', '--network front')
  assert.equal(
    await inside('web', 'nc alias 80; cat /sys/class/net/net0/mtu; grep -c ^172 /etc/hosts'),
    'later\n1300\n1',
  )
  await docker('network disconnect front web')
  assert.doesNotMatch(await inside('web', 'cat /etc/hosts'), /^172/m)
  await docker('rm -f web later')
})

test('a created container can join a network again with new settings, and leave a removed one', async () => {
  await docker('network create --subnet 10.72.0.0/24 back')
  await docker('create --name made --network back box:1 ip address')
  await docker('network connect --ip 10.72.0.33 back made')
  await docker('network connect front made')
  await docker('network rm front')
  await docker('network disconnect front made')
  assert.match(await docker('start -a made'), /10\.72\.0\.33/)
})

test('a network can have an MTU that is too small for IPv6', async () => {
  await docker('network create -o com.docker.network.driver.mtu=1200 narrow')
  assert.match(await docker('run --rm --network narrow box:1 ip link show eth0'), /mtu 1200/)
})

test('a network without IPv4 has names and published ports', async () => {
  await assert.rejects(
    docker('network create -o com.docker.network.enable_ipv4=false six'),
    /IPv4 or IPv6 must be enabled/,
  )
  await docker('network create --ipv6 -o com.docker.network.enable_ipv4=false six')
  assert.equal(await subnetsOf('six'), 'fd00:71::/112 fd00:71::1')
  await serve('six', '--network six -p 8086:80')
  assert.equal(await docker('run --rm --network six box:1 sh -c', 'ip -4 address show eth0; nc six 80'), 'six')
  assert.deepEqual([ask(outside, 'fd00:51::1 8086'), ask(machine, '::1 8086')], ['six', 'six'])
  sh('ip address add fe80::51/64 dev wan nodad')
  assert.equal(ask(outside, 'fe80::51%wan 8086'), 'six')
})

for (const [name, option, open, source] of [
  ['nat', 'com.docker.network.host_ipv4=198.51.100.7', [], '198.51.100.7'],
  ['trusted', `${BRIDGE}.trusted_host_interfaces=eth9:wan`, [80], '198.51.100.1'],
  ['unprotected', `${BRIDGE}.gateway_mode_ipv4=nat-unprotected`, [80, 81], '198.51.100.1'],
  ['routed', `${BRIDGE}.gateway_mode_ipv4=routed`, [80], undefined],
] as const) {
  test(`with ${option}, other machines reach these ports of a container directly: ${open.join() || 'none'}`, async () => {
    await docker(`network create -o ${option} ${name}`)
    await serve(name, `--network ${name} -p 8080:80 -p 127.0.0.1:8081:81`)
    const address = await addressOf(name)
    assert.deepEqual(
      [80, 81].filter((port) => ask(outside, `${address} ${port}`) === name),
      open,
    )
    assert.equal(ask(outside, '198.51.100.1 8080'), name === 'routed' ? '' : name)
    assert.equal(await inside(name, 'nc 198.51.100.2 90'), source ?? address)
    await docker(`rm -f ${name}`)
  })
}

test('the host has no address on an isolated network', async () => {
  const options = `-o ${BRIDGE}.name=apart0 -o ${BRIDGE}.gateway_mode_ipv4`
  await assert.rejects(
    docker(`network create ${options}=open apart`),
    /must be one of nat, nat-unprotected, routed, isolated/,
  )
  await assert.rejects(docker(`network create ${options}=isolated apart`), /only be used for an internal network/)
  await docker(`network create --internal --subnet 10.73.0.0/31 ${options}=isolated apart`)
  await serve('apart', '--network apart')
  assert.equal(await docker('run --rm --network apart box:1 nc apart 80'), 'apart')
  assert.equal(sh('ip -o address show apart0'), '')
})

test('neighbours learn the MAC address of a new container that has the address of an old one', async () => {
  await docker(`network create --ipv6 --subnet 10.76.0.0/24 --subnet fd00:76::/64 -o ${BRIDGE}.name=near0 near`)
  await docker('network create -d macvlan --ipv6 --subnet 10.77.0.0/24 --subnet fd00:77::/64 -o parent=wan far')
  const neighbours = [
    ['near', 76, 'near0', machine],
    ['far', 77, 'wan', outside],
  ] as const
  for (const [network, subnet, link, host] of neighbours) {
    const addresses = [`10.${subnet}.0.9`, `fd00:${subnet}::9`]
    for (const address of addresses) sh(`ip neigh add ${address} dev ${link} lladdr 02:00:00:00:00:01 nud stale`, host)
    const options = `--network ${network} --ip ${addresses.join(' --ip6 ')} --mac-address 02:00:00:00:00:02`
    await docker(`run -d --name successor ${options} box:1 nc -l -p 80`)
    for (const address of addresses)
      await eventually(`the entry of ${address}`, async () => sh(`ip neigh show ${address}`, host).includes('00:02'))
    await docker('rm -f successor')
    await docker(`network rm ${network}`)
  }
})

test('a container on a macvlan in passthru mode leaves the MAC address of the parent alone', async () => {
  sh('ip link add lent0 address 02:00:00:00:00:78 up type veth peer name lent1')
  await docker('network create -d macvlan --subnet 10.78.0.0/24 -o parent=lent0 -o macvlan_mode=passthru lent')
  await docker('run -d --name borrower --network lent box:1 nc -l -p 80')
  const parent = sh('ip link show lent0')
  await docker('rm -f borrower')
  await docker('network rm lent')
  sh('ip link del lent0')
  assert.match(parent, /ether 02:00:00:00:00:78/)
})

const usersBridge = (): string =>
  sh('ip -br -4 address show br0 | cut -c 30-; ip link show br0 | grep -Eo "mtu [0-9]+|ether \\S+|alias.*"')
const USERS_BRIDGE = '10.74.0.5/24 \nmtu 1400\nether 02:00:00:00:00:74'

test("a network uses the user's bridge as it is, and leaves it behind", async () => {
  sh(
    'ip link add br0 address 02:00:00:00:00:74 type bridge; ip link set br0 mtu 1400 up; ip address add 10.74.0.5/24 dev br0',
  )
  await assert.rejects(docker(`network create -o ${BRIDGE}.name=wan lan`), /wan is not a bridge/)
  await assert.rejects(
    docker(`network create -o ${BRIDGE}.name=br0 --subnet 10.75.0.0/24 lan`),
    /br0 has the address 10.74.0.5/,
  )
  await docker(`network create -o ${BRIDGE}.name=br0 lan`)
  assert.equal(await docker('run --rm --network lan box:1 nc 198.51.100.2 90'), '198.51.100.1')
  await docker('network rm lan')
  assert.equal(usersBridge(), USERS_BRIDGE)
})

test("--bridge uses the user's bridge as it is", async () => {
  await restart('--bridge br0 --fixed-cidr 10.74.0.128/25 --default-gateway 10.74.0.1')
  await serve('lan', '-p 8080:80')
  assert.match(await inside('lan', 'ip route'), /^default via 10.74.0.1 .* src 10.74.0.128$/s)
  assert.equal(ask(machine, '127.0.0.1 8080'), 'lan')
  assert.equal(usersBridge(), USERS_BRIDGE)
  assert.equal(ask(outside, 'fd00:51::1 8086'), 'six')
})

test('--bridge=none turns the default bridge off, once no container uses it', async () => {
  await restart('--bridge=none')
  assert.equal(ask(machine, '127.0.0.1 8080'), 'lan')
  assert.match(await docker('info -f {{.Warnings}}'), /default bridge keeps all its previous settings/)
  await docker('rm -f lan')
  await restart('--bridge=none')
  await assert.rejects(docker('network inspect bridge'))
  assert.doesNotMatch(await docker('run --rm box:1 ip link'), /eth0/)
  assert.equal(usersBridge(), USERS_BRIDGE)
})

test('--icc=false keeps containers apart, and --allow-direct-routing opens their published ports', async () => {
  await restart('--icc=false --allow-direct-routing')
  await serve('alone', '-p 8080:80')
  const address = await addressOf('alone')
  assert.equal(ask(outside, `${address} 80`), 'alone')
  await assert.rejects(docker(`run --rm box:1 nc -w 1 ${address} 81`), /nc: /)
})

test('with --icc=false, a link opens only exposed ports, in one direction, until it is removed', async () => {
  await serve('client', '--link alone:db --expose 80')
  const client = await addressOf('client')
  const server = await addressOf('alone')
  const responseOf = (name: string, target: string): Promise<string> => inside(name, `nc -w 1 ${target} || echo closed`)
  for (const filtered of [0, 1]) {
    sh(`echo ${filtered} > /proc/sys/net/bridge/bridge-nf-call-iptables || true`)
    assert.deepEqual(
      await Promise.all([
        inside('client', 'nc db 80'),
        responseOf('client', 'db 81'),
        responseOf('alone', `${client} 80`),
        docker('run --rm box:1 sh -c', `nc -w 1 ${server} 80 || echo closed`),
      ]),
      ['alone', 'closed', 'closed', 'closed'],
    )
  }
  await restart('--icc=false')
  await docker('restart -t 0 alone')
  await listening('alone')
  assert.equal(await inside('client', 'nc db 80'), 'alone')
  await docker('rm --link client/db')
  assert.equal(await responseOf('client', `${await addressOf('alone')} 80`), 'closed')
  assert.doesNotMatch(await inside('client', 'cat /etc/hosts'), /\bdb\b/)
})

test('a container without IPv6 lists the port at which it responds to IPv6 clients', async () => {
  assert.equal(await docker('port alone 80'), '0.0.0.0:8080\n[::]:8080')
  assert.equal(ask(outside, 'fd00:51::1 8080'), 'alone')
})

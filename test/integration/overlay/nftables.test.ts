/**
 * Our netlink messages create the same rules as nft(8) does from the same text. Errors of the kernel are reported, and
 * changes by other programs are detected.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { EssaimError } from '../../../src/shared/base/errors.ts'
import { Namespaces } from '../../../src/overlay/linux/namespaces.ts'
import { balanceRules } from '../../../src/overlay/rules/balance.ts'
import { containerRuleset, containerRuleset6, type ContainerRulesInput } from '../../../src/overlay/rules/container.ts'
import { bridgeRuleset, type BridgeRulesInput } from '../../../src/overlay/rules/bridge.ts'
import { hostRuleset, type HostRulesInput } from '../../../src/overlay/rules/host.ts'
import {
  planChange,
  planRemoval,
  planWhole,
  TABLE,
  type Ruleset,
  type TableChange,
} from '../../../src/overlay/model/ruleset.ts'
import { contactsRuleset } from '../../../src/overlay/rules/contacts.ts'
import { IPV4, IPV6 } from '../../../src/overlay/rules/words.ts'
import { changeText } from '../../../src/overlay/model/ruleset-text.ts'

class Pair implements Disposable {
  readonly spaces = new Namespaces(() => 0)
  readonly #directory = mkdtempSync(join(tmpdir(), 'ess-nft-'))
  /** One namespace for our messages, and one for nft. */
  readonly ours = join(this.#directory, 'ours')
  readonly nfts = join(this.#directory, 'nfts')

  constructor() {
    for (const path of [this.ours, this.nfts]) this.spaces.create(path)
  }

  within(path: string, command: readonly string[], input = ''): string {
    return execFileSync('nsenter', [`--net=${path}`, ...command], {
      input,
      encoding: 'utf8',
      stdio: ['pipe', 'pipe', 'pipe'],
    })
  }

  /** Returns the rules as nft shows them, with their instructions. Omits details that depend on the order of writes. */
  look(path: string): readonly string[] {
    const text = this.within(path, ['nft', '-nn', 'list', 'ruleset'])
      .split(/^(?:table .*\{|\t?\})\n/m)
      .map(lastingElements)
    const code = this.within(path, ['nft', '--debug=netlink', 'list', 'ruleset'])
    const rules = code.split(/\n(?=\S)|\n\n/).filter((part) => /^(ip6?|bridge) .*\n  \[/.test(part))
    // Handles follow the chain's name. The kernel chooses the numbers of anonymous sets.
    return [
      ...text,
      ...rules.map((rule) => rule.replace(/^(\S+ \S+ \S+).*/, '$1').replaceAll(/__(set|map)\d+/g, '__$1')),
    ]
      .map((part) => part.trim())
      .toSorted()
  }

  /** Applies the changes in both namespaces. */
  apply(changes: readonly TableChange[], whole: boolean): void {
    this.spaces.changeRules(this.ours, changes, whole)
    this.within(this.nfts, ['nft', '-f', '-'], changes.map(changeText).join(''))
  }

  [Symbol.dispose](): void {
    for (const path of [this.ours, this.nfts]) this.spaces.remove(path)
    this.spaces.closeRetired()
    rmSync(this.#directory, { recursive: true, force: true })
  }
}

/** Sorts the elements of sets, because the kernel's order depends on a random seed. */
function lastingElements(text: string): string {
  return text.replaceAll(
    /elements = \{ ([^}]*) \}/g,
    (_, list: string) => `elements = { ${list.split(/,\s+/).toSorted().join(', ')} }`,
  )
}

const containmentFor = (address: string): HostRulesInput['containment'] => ({
  interfaces: [{ bridge: 'ov4098', macAddress: '02:42:0a:00:04:02', blocksMetadata: true, blocksNodePorts: true }],
  nodeAddresses: [address],
  openPorts: [
    { protocol: 'tcp', port: 80 },
    { protocol: 'udp', port: 81, address },
  ],
})

const HOST: HostRulesInput = {
  bridges: [
    {
      name: 'docker0',
      macAddress: '02:42:0a:00:00:01',
      addresses: ['10.0.0.1'],
      internal: false,
      masquerade: true,
      kind: 'local',
      mtu: 1450,
      interContainer: false,
      sourceAddress: '192.0.2.1',
      direct: { mode: 'routed', interfaces: [] },
    },
    {
      name: 'ov4096',
      macAddress: '02:42:0a:00:01:01',
      addresses: ['10.0.1.1'],
      internal: false,
      masquerade: false,
      kind: 'ingress',
      mtu: 1450,
      interContainer: true,
    },
    {
      name: 'ov4097',
      macAddress: '02:42:0a:00:02:01',
      addresses: ['10.0.2.1'],
      subnets: ['10.0.2.0/23'],
      internal: true,
      masquerade: false,
      kind: 'overlay',
      mtu: 1450,
      interContainer: true,
    },
    {
      name: 'ov4098',
      macAddress: '02:42:0a:00:04:01',
      addresses: ['10.0.4.1'],
      subnets: ['10.0.4.0/24', '10.0.5.128/27'],
      internal: false,
      masquerade: true,
      kind: 'overlay',
      mtu: 1450,
      interContainer: true,
    },
  ],
  forwards: [
    { protocol: 'tcp', hostAddress: '', hostPort: 80, targetAddress: '172.17.0.2', targetPort: 8080 },
    { protocol: 'udp', hostAddress: '192.0.2.1', hostPort: 53, targetAddress: '172.17.0.2', targetPort: 53 },
    { protocol: 'tcp', hostAddress: '', hostPort: 81, targetAddress: '10.0.4.2', targetPort: 81, isOnOverlay: true },
  ],
  mesh: [
    {
      serviceId: 'web',
      protocol: 'tcp',
      publishedPort: 443,
      targetPort: 8443,
      backends: ['10.0.0.5', '10.0.0.6', '10.0.0.7'],
    },
    { serviceId: 'signals', protocol: 'sctp', publishedPort: 444, targetPort: 8443, backends: ['10.0.0.5'] },
    { serviceId: 'idle', protocol: 'udp', publishedPort: 445, targetPort: 8443, backends: [] },
    { serviceId: 'media', protocol: 'udp', publishedPort: 500, targetPort: 500, backends: ['10.0.0.5', '10.0.0.6'] },
    { serviceId: 'media', protocol: 'udp', publishedPort: 501, targetPort: 501, backends: ['10.0.0.5', '10.0.0.6'] },
  ],
  selfPairs: [['10.0.1.5', '10.0.0.5']],
  apart: ['172.17.0.2'],
  outgoing: ['10.0.0.9'],
  dead: ['10.0.1.9', '10.0.1.10'],
  relayed: [],
  vxlanPort: 4789,
  nodeAddress: '192.0.2.1',
  neighbours: new Map([['10.0.4.0/24', ['10.0.0.5']]]),
  ingressAddresses: ['10.0.0.1', '10.0.0.5'],
  vteps: ['192.0.2.2', '192.0.2.3'],
  encryptedVnis: [4097, 70_000],
  neighbourTableSize: 65_536,
  throttled: ['172.17.0.2'],
  unrouted: ['eth0', 'eth1'],
  containment: containmentFor('192.0.2.2'),
}

const HOST6: HostRulesInput = {
  ...HOST,
  forwards: [
    { protocol: 'tcp', hostAddress: '::', hostPort: 80, targetAddress: 'fd00::2', targetPort: 8080 },
    { protocol: 'udp', hostAddress: '2001:db8::1', hostPort: 53, targetAddress: 'fd00::2', targetPort: 53 },
  ],
  mesh: [],
  selfPairs: [['fd00::2', 'fd00::2']],
  apart: ['fd00::2'],
  outgoing: [],
  neighbours: new Map([['fd00:1::/64', ['fd00::2']]]),
  dead: ['fd00::9'],
  bridges: HOST.bridges.map((bridge) => ({
    ...bridge,
    addresses: ['fd00::1', 'fe80::1'],
    subnets: ['fd00:1::/64', 'fd00:2::/61'],
    sourceAddress: '2001:db8::1',
  })),
  relayed: [{ protocol: 'tcp', port: 80 }],
  vxlanPort: undefined,
  vteps: [],
  encryptedVnis: [],
  throttled: ['fd00::2'],
  containment: containmentFor('2001:db8::2'),
}

const vip = (address: string, ...backends: string[]): ContainerRulesInput['vips'][number] => ({
  address,
  chain: { rules: balanceRules(backends) },
})

const CONTAINER: ContainerRulesInput = {
  dns: { udpPort: 40_001, tcpPort: 40_002 },
  neighbourTableSize: 65_536,
  vips: [vip('10.0.1.250', '10.0.1.5', '10.0.1.6'), vip('10.0.1.251', '10.0.1.7'), vip('10.0.1.252')],
  dead: ['10.0.1.9'],
  ingress: {
    interfaceName: 'eth1',
    address: '10.0.0.5',
    serverAddress: '10.0.1.5',
    overlaySubnets: ['10.0.1.0/24', '10.16.0.0/12'],
    gateways: [
      { macAddress: '02:42:0a:00:00:01', ordinal: 1 },
      { macAddress: '02:42:0a:00:00:02', ordinal: 258 },
    ],
  },
}

const PORT: BridgeRulesInput['ports'][number] = {
  name: 'veth01234567',
  networkId: 'one',
  macAddress: '02:42:0a:00:01:05',
  addresses: ['10.0.1.5'],
  addresses6: [],
  routes: false,
  apart: false,
}

const PORT6 = {
  ...PORT,
  name: 'veth89abcdef',
  macAddress: '02:42:0a:00:00:05',
  addresses: ['10.0.0.5', '10.0.2.5'],
  addresses6: ['fd00::5', 'fe80::42:aff:fe00:5'],
  apart: true,
  isOnOverlay: true,
}

const BRIDGES: readonly Ruleset[] = [
  { ports: [], gateways: [], apartGatewayMacs: [] },
  { ports: [PORT], gateways: [], apartGatewayMacs: [] },
  {
    ports: [PORT],
    gateways: [],
    apartGatewayMacs: [],
    passages: [
      {
        client: { link: 'veth1', address: '172.17.0.2', macAddress: '02:42:ac:11:00:02' },
        server: { link: 'veth2', address: '172.17.0.3', macAddress: '02:42:ac:11:00:03' },
        ports: [{ protocol: 'udp', containerPort: 53 }],
      },
    ],
  },
  { ports: [PORT, PORT6], gateways: [], apartGatewayMacs: ['02:42:0a:00:00:01'] },
  {
    ports: [PORT, { ...PORT6, routes: true, apart: false }],
    gateways: [{ networkId: 'one', macAddress: '02:42:0a:00:01:01', addresses: ['10.0.1.1'], addresses6: ['fe80::1'] }],
    apartGatewayMacs: [],
  },
].map(bridgeRuleset)

function container(parts: Partial<ContainerRulesInput> = {}): Ruleset {
  const rules = containerRuleset({ ...CONTAINER, ...parts })
  assert.ok(rules)
  return rules
}

/** Sequences of states. The first is written completely, and each later one as a change. */
const SEQUENCES: Readonly<Record<string, readonly Ruleset[]>> = {
  'the tables of a host': [
    hostRuleset(HOST),
    hostRuleset({
      ...HOST,
      mesh: HOST.mesh.slice(1),
      dead: ['10.0.1.11'],
      bridges: HOST.bridges.slice(0, 2),
      forwards: [],
      throttled: [],
      containment: undefined,
    }),
    hostRuleset({
      ...HOST,
      vxlanPort: undefined,
      mesh: [{ serviceId: 'web', protocol: 'tcp', publishedPort: 443, targetPort: 8443, backends: ['10.0.0.6'] }],
    }),
  ],
  'the table of a host that loses its last mesh port on one address': [
    hostRuleset({
      ...HOST,
      mesh: [
        {
          serviceId: 'admin',
          protocol: 'tcp',
          hostAddress: '127.0.0.1',
          publishedPort: 81,
          targetPort: 80,
          backends: ['10.0.0.6'],
        },
      ],
    }),
    hostRuleset({ ...HOST, mesh: [] }),
  ],
  'the table of a host for IPv6': [hostRuleset(HOST6, IPV6), hostRuleset({ ...HOST6, forwards: [], dead: [] }, IPV6)],
  'the table of a container for IPv6': [
    containerRuleset6({ vips: [vip('fd00::c8', 'fd00::5', 'fd00::6'), vip('fd00::c9')], dead: ['fd00::9'] })!,
    containerRuleset6({ vips: [vip('fd00::c8', 'fd00::6')], dead: [], neighbourTableSize: 1_024 })!,
  ],
  'the table of the bridges': BRIDGES,
  'the table of a container': [
    container(),
    container({
      vips: [vip('10.0.1.250', '10.0.1.6'), vip('10.0.1.252', '10.0.1.8', '10.0.1.7'), vip('10.0.1.253', '10.0.1.8')],
    }),
    container({ ingress: undefined, dead: [] }),
    container({
      dns: { udpPort: 1, tcpPort: 65_535 },
      vips: Array.from({ length: 700 }, (_, at) =>
        vip(`10.1.${at >> 8}.${at & 255}`, '10.0.1.5', `10.2.${at >> 8}.${at & 255}`),
      ),
    }),
  ],
}

for (const [name, states] of Object.entries(SEQUENCES)) {
  it(`the nftables writer writes ${name}, and each change of it, as nft does`, () => {
    using pair = new Pair()
    let before: Ruleset | undefined
    for (const after of states) {
      const change = planChange(before, after)
      assert.ok(change)
      pair.apply([change], before === undefined)
      assert.deepEqual(pair.look(pair.ours), pair.look(pair.nfts))
      before = after
    }
    // Incremental changes give the same result as writing the last state in one step.
    assert.ok(before)
    const changed = pair.spaces.describeRules(pair.ours, before.family, TABLE)
    assert.match(changed, /^chain .*^element .*^rule .*^set /ms)
    pair.spaces.changeRules(pair.ours, [planWhole(before)], true)
    assert.equal(pair.spaces.describeRules(pair.ours, before.family, TABLE), changed)
    pair.spaces.changeRules(pair.ours, [planRemoval(before.family)], true)
    assert.equal(pair.within(pair.ours, ['nft', 'list', 'ruleset']), '')
  })
}

it('the nftables writer writes tables of two families together', () => {
  using pair = new Pair()
  pair.apply([planWhole(hostRuleset(HOST)), planWhole(BRIDGES[2]!)], true)
  assert.deepEqual(pair.look(pair.ours), pair.look(pair.nfts))
})

it('the nftables writer writes the tables of contacts as nft does', () => {
  using pair = new Pair()
  pair.apply(
    [IPV4, IPV6].map((words) => planWhole(contactsRuleset(words))),
    true,
  )
  assert.deepEqual(pair.look(pair.ours), pair.look(pair.nfts))
})

it('the nftables writer applies nothing if the kernel refuses part of a transaction, and names that part', () => {
  using pair = new Pair()
  pair.spaces.changeRules(pair.ours, [planWhole(container())], true)
  const before = pair.look(pair.ours)
  const change: TableChange = {
    family: 'ip',
    table: TABLE,
    commands: [
      { do: 'flush chain', chain: 'e_out' },
      { do: 'delete elements', set: 'e_dead', declaration: 'type ipv4_addr', elements: [['192.0.2.77', '']] },
    ],
  }
  assert.throws(
    () => pair.spaces.changeRules(pair.ours, [change], false),
    (error) =>
      error instanceof EssaimError &&
      error.code === 'nft-refused' &&
      error.facts['errno'] === 'ENOENT' &&
      error.facts['text'] === 'delete element ip essaim e_dead { 192.0.2.77 }\n',
  )
  assert.deepEqual(pair.look(pair.ours), before)
  assert.equal(pair.spaces.checkRules(pair.ours), 'same')
  // The kernel detects a loop only at the commit.
  const loop: TableChange = {
    family: 'ip',
    table: TABLE,
    commands: [{ do: 'add rules', chain: 'e_reset', rules: ['jump e_reset'] }],
  }
  assert.throws(() => pair.spaces.changeRules(pair.ours, [loop], false), { code: 'nft-refused' })
  assert.deepEqual(pair.look(pair.ours), before)
})

it('the nftables writer distinguishes its own transactions from others', () => {
  using pair = new Pair()
  const { spaces, ours } = pair
  assert.equal(spaces.checkRules(ours), 'untouched')
  spaces.changeRules(ours, [planWhole(container())], true)
  assert.equal(spaces.checkRules(ours), 'same')
  const step = planChange(container(), container({ dead: ['10.0.1.77'] }))
  assert.ok(step)
  spaces.changeRules(ours, [step], false)
  assert.equal(spaces.checkRules(ours), 'same')
  pair.within(ours, ['nft', 'add', 'table', 'ip', 'stranger'])
  assert.equal(spaces.checkRules(ours), 'changed')
  // Another change of ours does not hide the other program's change.
  const back = planChange(container({ dead: ['10.0.1.77'] }), container())
  assert.ok(back)
  spaces.changeRules(ours, [back], false)
  assert.equal(spaces.checkRules(ours), 'changed')
  spaces.changeRules(ours, [planWhole(container())], true)
  assert.equal(spaces.checkRules(ours), 'same')
})

it('the nftables writer finds the tables whose policy drops what is forwarded', () => {
  using pair = new Pair()
  const gate = (family: string, name: string, hook: string, policy: string): string =>
    `table ${family} ${name} { chain gate { type filter hook ${hook} priority 0; policy ${policy}; }; }`
  const tables = [
    gate('inet', 'guard', 'forward', 'drop'),
    gate('ip', 'wall', 'forward', 'drop'),
    gate('ip', 'open', 'forward', 'accept'),
    gate('inet', 'input', 'input', 'drop'),
  ]
  pair.within(pair.ours, ['nft', '-f', '-'], tables.join('\n'))
  assert.deepEqual([...pair.spaces.tablesThatDropForwarded(pair.ours)].toSorted(), ['inet guard', 'ip wall'])
})

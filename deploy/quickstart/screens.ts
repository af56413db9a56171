/** What the quick start prints at its end, and for `status`. A command has no comment: zsh takes it for arguments. */
import { requestLink } from './dashboard.ts'
import { DEMO_PAGES } from './demo.ts'
import { addressOf, type Hosts, type Layout, type Node } from './hosts.ts'
import { LAYOUTS, type LayoutName } from './layouts.ts'
import { essaim, findManager, readSwarm } from './nodes.ts'
import { offer, POINT_AT_CLUSTER, say } from './output.ts'

const GUIDES: Readonly<Record<LayoutName, string>> = { up: 'docs/tutorial.md', bare: 'docs/guides/courses.md' }

/** Shows only what a newcomer does next. All nodes must be on. */
export async function showWelcome(hosts: Hosts, name: LayoutName): Promise<void> {
  const layout = LAYOUTS[name]
  const ports = await hosts.listPorts(layout.nodes[0])
  showMissingPorts(layout, ports)
  const manager = await findManager(hosts, layout.nodes)
  if (manager === undefined) await showNodes(hosts, layout)
  else {
    const page = name === 'up' ? [...DEMO_PAGES].find(([port]) => ports.includes(port)) : undefined
    if (page !== undefined) offer(page[1], `http://localhost:${page[0]}`)
    await offerDashboard(hosts, manager)
    offer('Point docker and essaim at the cluster, in this terminal', POINT_AT_CLUSTER)
  }
  say(`\nNext, follow ${GUIDES[name]}.`)
}

export async function showStatus(hosts: Hosts, name: LayoutName): Promise<void> {
  const layout = LAYOUTS[name]
  await showPorts(hosts, layout)
  const manager = await findManager(hosts, layout.nodes)
  if (manager === undefined) {
    await showNodes(hosts, layout)
    return
  }
  for (const listing of ['node', 'service']) say(`\n${await essaim(hosts, manager, listing, 'ls')}`)
  await offerDashboard(hosts, manager)
}

/** @param ports those that lead to the first node */
export function showMissingPorts(layout: Layout, ports: readonly number[]): void {
  const missing = [...layout.ports.keys()].filter((port) => !ports.includes(port))
  if (missing.length > 0)
    say(`\nOther programs had these ports of localhost, so they do not lead to the nodes: ${missing.join(', ')}`)
}

async function showPorts(hosts: Hosts, layout: Layout): Promise<void> {
  const [first] = layout.nodes
  if (!(await hosts.isOn(first))) {
    say(`No port of localhost leads to the nodes while ${first.name} is off.`)
    return
  }
  const ports = await hosts.listPorts(first)
  const listed = [...layout.ports]
    .filter(([local]) => ports.includes(local))
    .map(([local, remote]) => (local === remote ? String(local) : `${local} (to its port ${remote})`))
  say(`These ports of localhost lead to ${first.name}: ${listed.join(', ')}`)
  showMissingPorts(layout, ports)
}

/** Lists the nodes when no manager can do that, and says what to do about it. */
async function showNodes(hosts: Hosts, { nodes }: Layout): Promise<void> {
  say('')
  const off: Node[] = []
  for (const node of nodes) {
    if (!(await hosts.isOn(node))) off.push(node)
    say(`  ${node.name.padEnd(8)}  ${addressOf(node)}  ${off.includes(node) ? 'off' : 'on'}`)
  }
  const [first] = nodes
  const swarms = await Promise.all(nodes.map((node) => readSwarm(hosts, node)))
  if (off[0] !== undefined) offer('Switch a node on', `deploy/quickstart.sh start ${off[0].name}`)
  else if (swarms.every((swarm) => swarm?.LocalNodeState === 'inactive'))
    offer('To form a cluster, open a shell and run "docker swarm init"', `deploy/quickstart.sh shell ${first.name}`)
  else offer('No manager responds. The log of a node may say why', `deploy/quickstart.sh log ${first.name}`)
}

async function offerDashboard(hosts: Hosts, manager: Node): Promise<void> {
  const purpose = 'Open the dashboard. The link works once, and "deploy/quickstart.sh status" prints another'
  offer(purpose, await requestLink(hosts, manager))
}

/**
 * Reads what runs in Docker: the services of its swarm, and the Compose projects of the first host. Changes nothing.
 */
import type { ContainerSummary } from '../../../shared/api-types/containers.ts'
import type { NetworkResource } from '../../../shared/api-types/networks.ts'
import type { Secret } from '../../../shared/api-types/swarm.ts'
import type { Volume } from '../../../shared/api-types/volumes.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { toNetworkRequest } from '../../../shared/compose/export.ts'
import { needsBridge } from '../../../shared/compose/networks.ts'
import type { EngineClient } from '../../client.ts'
import { unlessMissing } from '../calls.ts'
import { COMPOSE_PROJECT, HELPER_LABEL, type MoveDifference, type OldNetwork } from '../model.ts'
import type { NamedMachine, OldFile, OldNode, DockerSurvey } from '../model.ts'
import { readComposeServices } from './compose-projects.ts'
import type { DockerSource } from './source.ts'
import { readSwarmServices } from './swarm-services.ts'

export async function takeSurvey(source: DockerSource): Promise<DockerSurvey> {
  const networks = await listNetworks(source)
  const [nodes, ofSwarm, ofCompose, files] = await Promise.all([
    Promise.all(source.nodes.map((node) => readNode(node, source.find(node.id)))),
    source.isSwarm ? readSwarmServices(source, networks) : [],
    readComposeServices(source),
    source.isSwarm ? readFiles(source.first) : [],
  ])
  return {
    nodes,
    services: [...ofSwarm, ...ofCompose].sort((a, b) => (a.name < b.name ? -1 : 1)),
    networks: new Map(networks.map((network) => [network.Name, toOldNetwork(network)])),
    files,
  }
}

/** A swarm has objects of its own for `host` and `bridge`, which only a lookup by scope finds. */
async function listNetworks({ first, isSwarm }: DockerSource): Promise<readonly NetworkResource[]> {
  const find = (name: string): Promise<NetworkResource | undefined> =>
    first.json<NetworkResource>('GET', `/networks/${name}`, { query: { scope: 'swarm' } }).catch(unlessMissing)
  const predefined = await Promise.all(isSwarm ? ['host', 'bridge'].map(find) : [])
  return [...(await first.json<NetworkResource[]>('GET', '/networks')), ...predefined.flatMap((each) => each ?? [])]
}

async function readNode(node: NamedMachine, client: EngineClient | undefined): Promise<OldNode> {
  if (client === undefined) return node
  const { Volumes } = await client.json<{ Volumes: Volume[] | null }>('GET', '/volumes')
  return { ...node, found: { volumes: Volumes ?? [], running: await listRunning(client) } }
}

export async function listRunning(client: EngineClient): Promise<readonly ContainerSummary[]> {
  const all = await client.json<ContainerSummary[]>('GET', '/containers/json')
  return all.filter(({ Labels }) => !(HELPER_LABEL in Labels))
}

/** A bridge connects all containers of a project, which takes an overlay in a cluster. */
function toOldNetwork(network: NetworkResource): OldNetwork {
  const { Name, Driver, Scope, Internal, EnableIPv6, Labels, Options } = network
  if (Driver !== 'bridge' || Scope === 'swarm') return { request: toNetworkRequest(network), differences: [] }
  const project = Labels[COMPOSE_PROJECT]
  const stack = project === undefined ? {} : { [STACK_LABEL]: project }
  const differences = Object.entries(Options ?? {})
    .filter(([option, value]) => needsBridge(option, value))
    .map(([option, value]): MoveDifference => ({
      kind: 'question',
      text: `the network would lose its option ${option}=${value}`,
    }))
  const subnets = (network.IPAM.Config ?? []).map(({ Subnet }) => Subnet).join(' and ')
  differences.push({ kind: 'note', text: `the network gets other addresses than ${subnets}` })
  return { request: { Name, Driver: 'overlay', Internal, EnableIPv6, Labels: stack }, differences }
}

async function readFiles(client: EngineClient): Promise<readonly OldFile[]> {
  const read = async (kind: OldFile['kind']): Promise<readonly OldFile[]> =>
    (await client.json<Secret[]>('GET', `/${kind}s`)).map(({ ID, Spec }) => ({
      kind,
      id: ID,
      spec: { Name: '', ...Spec },
    }))
  return [...(await read('secret')), ...(await read('config'))]
}

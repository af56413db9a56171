/** Makes the networks of a stack match its file, or says why not. */
import { EssaimError, failedPrecondition, messageOf, notFound } from '../../base/errors.ts'
import { networkDifferences } from '../../compose/differences.ts'
import { NODE_NETWORKS, type StackNetwork } from '../../compose/names.ts'
import type { Stack } from '../../compose/stack.ts'
import { listOfStack, type StackSession } from './session.ts'
import { failing, reportLeftover } from './files.ts'

export interface NetworkObject {
  readonly Id: string
  readonly Name: string
  readonly Scope: string
  readonly [key: string]: unknown
}

/**
 * Returns the networks that must be created. Changes nothing.
 *
 * @throws failed-precondition `network-changed` if a network has other settings than the file asks for
 */
export async function checkNetworks(
  session: StackSession,
  namespace: string,
  stack: Stack,
): Promise<readonly StackNetwork[]> {
  const existing = await listOfStack<NetworkObject>(session, '/networks', namespace)
  const missing: StackNetwork[] = []
  for (const network of stack.networks) {
    const found = existing.find(({ Name }) => Name === network.name)
    if (network.external) await checkExternal(session, network.name)
    else if (found === undefined) missing.push(network)
    else checkSettings(session, network, found)
  }
  return missing
}

function checkSettings(session: StackSession, { name, request }: StackNetwork, found: NetworkObject): void {
  const { settings, labels } = networkDifferences(request, found)
  if (labels.length > 0) session.warn(`network ${name} keeps its labels: ${labels.join('; ')}`)
  if (settings.length === 0) return
  throw failedPrecondition(
    'network-changed',
    `network ${name} cannot be changed: ${settings.join('; ')}. Nothing was deployed. ` +
      'Give the network a new `name:` in the file: the services then move to a new network',
  )
}

async function checkExternal(session: StackSession, name: string): Promise<void> {
  if (NODE_NETWORKS.includes(name)) return
  try {
    const network = await session.json<NetworkObject>('GET', `/networks/${encodeURIComponent(name)}`)
    if (network.Scope !== 'swarm') {
      throw failedPrecondition(
        'network-scope',
        `network "${name}" is declared as external, but it is not in the right scope: "${network.Scope}" instead of "swarm"`,
      )
    }
  } catch (error) {
    if (!(error instanceof EssaimError) || error.class !== 'not-found') throw error
    throw notFound(
      'network',
      `network "${name}" is declared as external, but could not be found. You need to create a swarm-scoped network before the stack is deployed`,
    )
  }
}

export async function createNetworks(session: StackSession, missing: readonly StackNetwork[]): Promise<void> {
  for (const { name, request } of missing) {
    session.say(`Creating network ${name}`)
    await failing(`failed to create network ${name}`, session.json('POST', '/networks/create', { body: request }))
  }
}

/** Removes or reports the stack's networks that its file no longer uses. The engine keeps those that are in use. */
export async function pruneNetworks(
  session: StackSession,
  namespace: string,
  stack: Stack,
  prunes: boolean,
): Promise<void> {
  for (const { Id, Name } of await listOfStack<NetworkObject>(session, '/networks', namespace)) {
    if (stack.networks.some(({ name }) => name === Name)) continue
    if (prunes) {
      session.say(`Removing network ${Name}`)
      await session.json('DELETE', `/networks/${Id}`).catch((error: unknown) => {
        session.warn(`Failed to remove network ${Name}: ${messageOf(error)}; deploy again when it is unused`)
      })
    } else reportLeftover(session, 'network', Name)
  }
}

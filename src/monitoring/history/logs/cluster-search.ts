/**
 * Searches the logs of all nodes from a manager. It first asks each node which services it has logs of, decides which
 * of them the caller wants and may see, and then merges the lines of the nodes that have some.
 */
import type { ListRequest } from '../../../../proto/gen/control.ts'
import type { Service } from '../../../../proto/gen/objects.ts'
import type { LogLineJson, LogSearchMessage, LogServices, MissingLogs } from '../../../shared/api-types/logs.ts'
import { resourceExhausted } from '../../../shared/base/errors.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import type { NodeResponse } from '../../../shared/peer/contract.ts'
import type {
  ClusterLogs,
  LineFilter,
  LogSearch,
  VisibleStacks,
  NodeInventory,
  RemovedTask,
  StoredService,
} from './contract.ts'
import { followLines, type FollowComponents } from './follow.ts'
import { formatTime, mergeByTime, takeLines } from './merge.ts'
import { askInventories, searchNode, toMissing, type NodeCalls, type NamedNode } from './node-client.ts'
import { listVisible, selectServices, toSelector } from './selection.ts'

/** The last lines are held in memory, because they arrive newest first. With more text, the search fails. */
const MAX_TAIL_CHARACTERS = 16 * 2 ** 20
/** Further reasons of one node are left out. */
const MAX_REASONS_PER_NODE = 10
/** A client asks for a task when it prints its first line. Buffers between us and the client hold fewer tasks. */
const MAX_RECENT_TASKS = 20_000

export interface ClusterSearchComponents extends NodeCalls, FollowComponents {
  readonly control: FollowComponents['control'] & {
    listServices(request: ListRequest, signal: AbortSignal): Promise<{ readonly services: readonly Service[] }>
  }
}

type Inventories = readonly NodeResponse<NodeInventory>[]

const toNodeName = ({ nodeId, hostname }: NodeResponse): NamedNode => ({ NodeID: nodeId, Node: hostname })
const listMissing = (nodes: Inventories): MissingLogs[] =>
  nodes.flatMap((node) => (node.error ? toMissing(toNodeName(node), node.error) : []))

export class ClusterSearch implements ClusterLogs {
  readonly #components: ClusterSearchComponents
  readonly #recentTasks = new Map<string, RemovedTask>()

  constructor(components: ClusterSearchComponents) {
    this.#components = components
  }

  async services(visibleStacks: VisibleStacks, signal: AbortSignal): Promise<LogServices> {
    const { nodes, visible } = await this.#survey(visibleStacks, signal)
    const Services = visible.map(({ id, name, stack, isRemoved }) => ({
      ID: id,
      Name: name,
      Stack: stack,
      Removed: isRemoved,
    }))
    return { Services, Missing: listMissing(nodes) }
  }

  /** @throws resource-exhausted `tail-too-large` if the requested last lines are too long */
  async search(
    search: LogSearch,
    visibleStacks: VisibleStacks,
    signal: AbortSignal,
  ): Promise<AsyncIterable<LogSearchMessage>> {
    const { services: _services, stacks: _stacks, follow, ...filter } = search
    const nowMs = this.#components.clock.wallMs()
    const { nodes, visible } = await this.#survey(visibleStacks, signal)
    const services = selectServices(visible, search)
    const stored = this.#read(nodes, services, { filter, endsNow: follow }, signal)
    const following = {
      services: services.filter(({ isRemoved }) => !isRemoved),
      selector: toSelector(search, visibleStacks),
      filter,
      nowMs,
      searchedUntilMs: new Map(nodes.flatMap(({ nodeId, reply }) => (reply ? [[nodeId, reply.nowMs] as const] : []))),
      nameNode: (NodeID: string) => ({
        NodeID,
        Node: nodes.find(({ nodeId }) => nodeId === NodeID)?.hostname ?? NodeID,
      }),
    }
    const components = this.#components
    return (async function* () {
      yield* stored
      yield { Searched: true }
      if (follow) yield* followLines(components, following, signal)
    })()
  }

  /** @throws resource-exhausted `tail-too-large` if the requested last lines are too long */
  async archived(serviceId: string, filter: LineFilter, signal: AbortSignal): ReturnType<ClusterLogs['archived']> {
    const nodes = await askInventories(this.#components, signal)
    const found = nodes.flatMap(({ reply }) => {
      const service = reply?.services.find(({ id }) => id === serviceId)
      return reply && service ? { ...service, nowMs: reply.nowMs } : []
    })
    const archivedUntilMs = Math.max(0, ...found.map((service) => service.archivedUntilMs))
    if (archivedUntilMs === 0 || formatTime(archivedUntilMs) <= (filter.since ?? '')) return undefined
    // Only a search can join a line that begins in the archive and ends in a container, so it goes on until now.
    // A node whose clock is behind still writes lines before the time of the others.
    const untilMs = Math.floor(Math.min(...found.map(({ nowMs }) => nowMs)))
    const until = formatTime(untilMs)
    return {
      untilMs,
      messages: this.#rememberTasks(
        this.#read(nodes, found, { filter: { ...filter, until, exact: true }, endsNow: false }, signal),
      ),
    }
  }

  recentTask(taskId: string): RemovedTask | undefined {
    return this.#recentTasks.get(taskId)
  }

  async *#rememberTasks(messages: AsyncIterable<LogSearchMessage>): AsyncGenerator<LogSearchMessage> {
    for await (const message of messages) {
      for (const line of new Map(message.Lines?.map((each) => [each.TaskID, each])).values()) {
        this.#recentTasks.delete(line.TaskID)
        this.#recentTasks.set(line.TaskID, { serviceId: line.ServiceID, nodeId: line.NodeID, slot: line.Slot })
      }
      for (const oldest of this.#recentTasks.keys().take(Math.max(0, this.#recentTasks.size - MAX_RECENT_TASKS)))
        this.#recentTasks.delete(oldest)
      yield message
    }
  }

  async #survey(visibleStacks: VisibleStacks, signal: AbortSignal) {
    const { services } = await this.#components.control.listServices({ filters: {} }, signal)
    const nodes = await askInventories(this.#components, signal)
    const existing = services.map(({ id, spec }) => ({
      id,
      name: spec?.annotations?.name ?? '',
      stack: ownerOf(spec?.annotations?.labels),
    }))
    return {
      nodes,
      visible: listVisible(
        existing,
        nodes.flatMap(({ reply }) => reply?.services ?? []),
        visibleStacks,
      ),
    }
  }

  /** Yields the stored lines, oldest first, and what is missing. With `endsNow`, they end where `nodes` were asked. */
  async *#read(
    nodes: Inventories,
    requested: readonly StoredService[],
    { filter, endsNow }: { filter: LineFilter; endsNow: boolean },
    signal: AbortSignal,
  ): AsyncGenerator<LogSearchMessage> {
    const missing = listMissing(nodes)
    const ended = new AbortController()
    const { tail } = filter
    const sources = nodes.flatMap((response) => {
      const ids = new Set(response.reply?.services.map(({ id }) => id))
      const services = new Map(requested.filter(({ id }) => ids.has(id)).map((service) => [service.id, service]))
      if (response.reply === undefined || services.size === 0) return []
      const until = endsNow ? formatTime(response.reply.nowMs) : filter.until
      let reasons = 0
      const report = (reason: MissingLogs): void => {
        if (reasons++ < MAX_REASONS_PER_NODE) missing.push(reason)
      }
      const nodeRequest = { node: toNodeName(response), services, filter: { ...filter, until }, report }
      const batches = searchNode(this.#components, nodeRequest, AbortSignal.any([signal, ended.signal]))
      // Each node is read from the start. These two texts sort before and after all times.
      return { startsAt: tail === undefined ? '' : '~', batches }
    })
    try {
      const merged = mergeByTime(sources, tail !== undefined)
      for await (const Lines of tail === undefined ? merged : reversed(takeLines(merged, tail))) yield { Lines }
      for (const Missing of missing) yield { Missing }
    } finally {
      ended.abort()
    }
  }
}

async function* reversed(batches: AsyncIterable<readonly LogLineJson[]>): AsyncGenerator<readonly LogLineJson[]> {
  const all: (readonly LogLineJson[])[] = []
  let characters = 0
  for await (const batch of batches) {
    all.push(batch.toReversed())
    for (const { Text } of batch) characters += Text.length
    if (characters > MAX_TAIL_CHARACTERS)
      throw resourceExhausted('tail-too-large', 'these lines are too long for --tail; choose fewer, or use --since')
  }
  yield* all.reverse()
}

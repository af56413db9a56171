/** Follows the commits while this manager leads, and hands their descriptions to this machine's essaimd. */
import type { Empty, HistoryEvents, HistoryEvents_Item } from '../../../proto/gen/control.ts'
import type { HistoryEvent } from '../../shared/api-types/history.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { readDate } from '../../shared/base/dates.ts'
import { untilAborted, whenSettled } from '../../shared/base/lifecycle.ts'
import type { CallContext, MessageSink } from '../rpc/contract.ts'
import {
  toFaultObject,
  type Change,
  type Commit,
  type LeaderLoop,
  type ObjectKind,
  type ReadView,
  type Store,
} from '../store/index.ts'
import type { SampleFeed } from '../loop/usage.ts'
import { shorten } from './changes.ts'
import { describeBackups, describeCertificate, describeNode, describeVolume } from './cluster.ts'
import { describeRelease } from './releases.ts'
import { describeService } from './services.ts'
import { describeKills, describeTask, findHostname } from './tasks.ts'

/** While essaimd does not read, further events are lost. The first ones usually name the cause. */
const MAX_WAITING = 5_000
const ITEMS_PER_MESSAGE = 100
const MAX_SENTENCE_LENGTH = 600
/** The items of a message must fit into 4 MiB. Longer values do not fit into a line of a task's output anyway. */
const MAX_PASSWORDS = 40
const MAX_PASSWORD_LENGTH = 300

type Describe<K extends ObjectKind> = (change: Change<K>, view: ReadView) => readonly HistoryEvent[]

const DESCRIBERS: { readonly [K in ObjectKind]?: Describe<K> } = {
  node: describeNode,
  service: describeService,
  release: describeRelease,
  task: describeTask,
  volume: describeVolume,
  backupRepository: describeBackups,
  acmeCertificate: describeCertificate,
}

interface Components {
  readonly store: Store
  /** The machine's clock. The store's can be far ahead of the time of day. */
  readonly clock: Clock
  readonly usage: SampleFeed
  /** Returns the names of the variables to hide in the output of a stack's tasks, by their values. */
  readonly listStackPasswords?: (view: ReadView, stack: string) => ReadonlyMap<string, string>
}

export class HistoryRecorder implements LeaderLoop {
  readonly name = 'history'
  readonly #store: Store
  readonly #clock: Clock
  readonly #nodeId: string
  readonly #waiting: HistoryEvents_Item[] = []
  #arrival = Promise.withResolvers<undefined>()
  readonly #usage: SampleFeed
  readonly #listStackPasswords: Components['listStackPasswords']
  #subscriptions: (() => void)[] = []

  constructor(components: Components, nodeId: string) {
    this.#usage = components.usage
    this.#listStackPasswords = components.listStackPasswords
    this.#store = components.store
    this.#clock = components.clock
    this.#nodeId = nodeId
  }

  async start(): Promise<void> {
    if (this.#subscriptions.length > 0) return
    this.#subscriptions = [
      this.#store.onCommit((commit) => this.#onCommit(commit)),
      this.#usage.onSample((nodeId, sample) => {
        for (const event of this.#store.view((view) => describeKills(view, nodeId, sample))) this.#add(event, 1)
      }),
    ]
    const Node = this.#store.view((view) => view.count('node') > 1 && findHostname(view, this.#nodeId))
    if (Node !== false) this.#add({ Kind: 'node', Level: 'info', Text: `The node ${Node} became the leader`, Node }, 1)
  }

  async stop(): Promise<void> {
    for (const unsubscribe of this.#subscriptions.splice(0)) unsubscribe()
  }

  /** The handler of `WatchHappenings`. Each event is sent once. */
  readonly watch = async (_: Empty, sink: MessageSink<HistoryEvents>, { signal }: CallContext): Promise<void> => {
    while (!signal.aborted) {
      if (this.#waiting.length > 0) await sink.write({ items: this.#waiting.splice(0, ITEMS_PER_MESSAGE) })
      else await whenSettled(untilAborted(this.#arrival.promise, signal))
    }
  }

  #onCommit({ changes }: Commit): void {
    const events = this.#store.view((view) => changes.flatMap((change) => this.#describe(change, view)))
    // One commit may say the same of 200 tasks.
    for (const same of Map.groupBy(events, ({ Text, Node = '' }) => `${Node} ${Text}`).values())
      if (same[0] !== undefined) this.#add(same[0], same.length)
  }

  #describe(change: Change, view: ReadView): readonly HistoryEvent[] {
    try {
      return (DESCRIBERS[change.kind] as Describe<ObjectKind> | undefined)?.(change, view) ?? []
    } catch (error) {
      this.#store.faults.note({ part: 'history', object: toFaultObject(change.kind, change.object.id) }, error)
      return []
    }
  }

  #listPasswords({ Level, Stack, Task }: Pick<HistoryEvent, 'Level' | 'Stack' | 'Task'>): Record<string, string> {
    if (Level === 'info' || Task === undefined || !Stack) return {}
    const all = this.#store.view((view) => this.#listStackPasswords?.(view, Stack)) ?? []
    const fitting = [...all].filter(([value, name]) => value.length + name.length <= MAX_PASSWORD_LENGTH)
    // The many lines of a private key must not displace the other variables.
    const byName = [...Map.groupBy(fitting, ([, name]) => name).values()].sort((a, b) => a.length - b.length)
    return Object.fromEntries(byName.flat().slice(0, MAX_PASSWORDS))
  }

  #add({ Text, Node, ...event }: HistoryEvent, count: number): void {
    if (this.#waiting.length >= MAX_WAITING) return
    // Nodes choose their hostnames and errors.
    const cleaned = { Text: shorten(Text, MAX_SENTENCE_LENGTH), ...(Node && { Node: shorten(Node) }) }
    const json = JSON.stringify({ ...event, ...cleaned })
    this.#waiting.push({ atMs: readDate(this.#clock).latestMs, count, json, passwords: this.#listPasswords(event) })
    this.#arrival.resolve(undefined)
    this.#arrival = Promise.withResolvers()
  }
}

/**
 * Raft cores that a script controls, with one command per line. Messages wait for `deliver`, and time waits for `tick`.
 * Disks sync immediately, except after `hold`.
 */
import { seededRandom } from '../../../src/shared/base/random.ts'
import {
  RaftCore,
  type RaftConfiguration,
  type CoreMember,
  type Entry,
  type HardState,
  type ConfigurationChange,
  type Message,
  type SnapshotMeta,
} from '../../../src/manager/raft/core/index.ts'

interface Held {
  readonly sequence: number
  readonly after: readonly Message[]
  readonly persist: () => void
}

interface Place {
  core: RaftCore
  held: Held[]
  isHolding: boolean
  hardState: HardState
  log: Entry[]
  snapshot: SnapshotMeta
  shown: string
  down: boolean
}

const ELECTION_TICKS = 10
/** Far more than any scenario needs. An endless exchange of messages fails the test. */
const MOST_DELIVERIES = 500

function member(raftId: number, learner: boolean): CoreMember {
  return { raftId, nodeId: `node${raftId}`, address: `10.0.0.${raftId}:2377`, raftPort: 7946, learner }
}

export class World {
  readonly #places = new Map<number, Place>()
  readonly #copies = new Map<number, Pick<Place, 'hardState' | 'snapshot' | 'log'>>()
  #wire: Message[] = []
  #out: string[] = []
  #read = 0

  /** Runs one command and returns its output. */
  run(line: string): readonly string[] {
    this.#out = []
    const [command = '', ...words] = line.split(/\s+/)
    const action = this.#commands[command]
    if (action === undefined) throw new Error(`unknown command: ${line}`)
    action(words)
    this.#settle()
    return this.#out
  }

  readonly #commands: Readonly<Record<string, (words: readonly string[]) => void>> = {
    cluster: (words) => this.#cluster(words),
    tick: ([id, count = '1']) => this.#repeat(Number(count), () => this.#core(id).tick()),
    campaign: ([id]) => this.#core(id).campaign(),
    propose: ([id, ...text]) => this.#say(this.#core(id).propose([new TextEncoder().encode(text.join(' '))])),
    change: ([id, kind, subject]) => this.#say(this.#core(id).proposeChange(changeOf(kind, Number(subject)))),
    deliver: (words) => this.#deliver(words),
    drop: (words) => this.#drop(words),
    hold: ([id]) => void (this.#place(id).isHolding = true),
    sync: ([id]) => this.#sync(this.#place(id)),
    crash: ([id]) => this.#crash(Number(id)),
    restart: ([id, cut]) => this.#restart(Number(id), cut === 'cut'),
    'copy-disk': ([id]) => void this.#copies.set(Number(id), { ...this.#place(id) }),
    'boot-copy': ([id]) => this.#bootCopy(Number(id)),
    read: ([id]) => this.#core(id).readIndex((this.#read += 1)),
    transfer: ([id, to]) => this.#core(id).transferLeadership(Number(to)),
    unreachable: ([id, peer]) => this.#core(id).unreachable(Number(peer)),
    // Simulates an election timeout without a message from the leader.
    forget: (ids) => ids.forEach((id) => void (this.#core(id).leader = 0)),
    compact: ([id, index]) => this.#compact(this.#place(id), Number(index)),
    status: () => this.#status(),
    log: ([id]) => this.#log(this.#core(id)),
  }

  #place(id: string | undefined): Place {
    const place = this.#places.get(Number(id))
    if (place === undefined) throw new Error(`no member ${String(id)}`)
    return place
  }

  #core(id: string | undefined): RaftCore {
    return this.#place(id).core
  }

  #repeat(count: number, action: () => void): void {
    for (let n = 0; n < count; n += 1) {
      action()
      this.#settle()
    }
  }

  #say(result: unknown): void {
    if (typeof result === 'string') this.#out.push(`refused: ${result}`)
  }

  #cluster(words: readonly string[]): void {
    const ids = (name: string): readonly number[] =>
      (words.find((word) => word.startsWith(`${name}=`))?.slice(name.length + 1) ?? '')
        .split(',')
        .filter(Boolean)
        .map(Number)
    const configuration: RaftConfiguration = [
      ...ids('voters').map((id) => member(id, false)),
      ...ids('learners').map((id) => member(id, true)),
    ].sort((a, b) => a.raftId - b.raftId)
    const fresh = ids('joining')
    for (const { raftId } of configuration) this.#add(raftId, { index: 1, term: 1, members: configuration })
    for (const raftId of fresh) this.#add(raftId, { index: 0, term: 0, members: [] })
  }

  #add(raftId: number, snapshot: SnapshotMeta): void {
    const hardState = { term: snapshot.term, vote: 0, commit: snapshot.index, catchingUp: false }
    this.#places.set(raftId, this.#boot(raftId, hardState, snapshot, []))
  }

  #boot(raftId: number, hardState: HardState, snapshot: SnapshotMeta, log: readonly Entry[]): Place {
    const random = seededRandom(raftId)
    const core = new RaftCore(
      {
        raftId,
        electionTicks: ELECTION_TICKS,
        heartbeatTicks: 2,
        maxMessageBytes: 1000,
        maxInflight: 4,
        maxUncommittedBytes: 100_000,
        random: (bound) => random.below(bound),
      },
      { hardState, snapshot, entries: log },
    )
    return { core, held: [], isHolding: false, hardState, log: [...log], snapshot, shown: roleOf(core), down: false }
  }

  #crash(id: number): void {
    const place = this.#place(String(id))
    place.down = true
    place.held = []
    this.#wire = this.#wire.filter((item) => item.from !== id)
  }

  #restart(id: number, cut: boolean): void {
    const place = this.#place(String(id))
    const log = cut ? place.log.slice(0, -1) : place.log
    const entries = log.filter((entry) => entry.index > place.snapshot.index)
    const hardState = { ...place.hardState, catchingUp: place.hardState.catchingUp || cut }
    this.#places.set(id, this.#boot(id, hardState, place.snapshot, entries))
  }

  #bootCopy(id: number): void {
    const copy = this.#copies.get(id)
    if (copy === undefined) throw new Error(`the disk of ${id} was not copied`)
    this.#places.set(id, this.#boot(id, copy.hardState, copy.snapshot, copy.log))
  }

  #compact(place: Place, index: number): void {
    const term = place.core.log.termAt(index) ?? 0
    place.snapshot = { index, term, members: place.core.configuration }
    place.core.compact(place.snapshot, index)
  }

  /** Processes the output of the cores until none is left. */
  #settle(): void {
    for (const [id, place] of this.#places) {
      if (place.down) continue
      const { core } = place
      do {
        if (core.hasUnannouncedCommit) core.announceCommit(core.log.committed)
        while (core.hasReady()) this.#carryOut(id, place)
        for (const entry of core.takeCommitted(Infinity)) this.#out.push(`${id} applies ${entryText(entry)}`)
      } while (core.hasReady())
      const role = roleOf(core)
      if (role !== place.shown) this.#out.push(`${id} is ${role}`)
      place.shown = role
    }
  }

  #carryOut(id: number, place: Place): void {
    const ready = place.core.ready()
    this.#wire.push(...ready.messages)
    for (const state of ready.readStates)
      this.#out.push(`${id} may read at ${state.index === 0 ? 'nothing: try again' : `i${state.index}`}`)
    const { write } = ready
    if (write === undefined) return
    const persist = (): void => {
      if (write.hardState !== undefined) place.hardState = write.hardState
      if (write.snapshot !== undefined) {
        place.snapshot = write.snapshot
        place.log = []
      }
      const first = write.entries[0]?.index ?? Infinity
      place.log = [...place.log.filter((entry) => entry.index < first), ...write.entries]
    }
    place.held.push({ sequence: write.sequence, after: ready.messagesAfterWrite, persist })
    if (!place.isHolding) this.#complete(place)
  }

  #complete(place: Place): void {
    for (const held of place.held.splice(0)) {
      held.persist()
      this.#wire.push(...held.after)
      place.core.written(held.sequence)
    }
  }

  #sync(place: Place): void {
    place.isHolding = false
    this.#complete(place)
  }

  #matcher(words: readonly string[]): (item: Message) => boolean {
    const conditions = words.map((word) => word.split('=') as [string, string])
    return (item) =>
      conditions.every(([field, value]) => {
        const values = value.split(',')
        if (field === 'from') return values.includes(String(item.from))
        if (field === 'to') return values.includes(String(item.to))
        return values.includes(item.type)
      })
  }

  #deliver(words: readonly string[]): void {
    const matches = this.#matcher(words)
    for (let n = 0; n < MOST_DELIVERIES; n += 1) {
      const at = this.#wire.findIndex(matches)
      const next = this.#wire[at]
      if (next === undefined) return
      this.#wire.splice(at, 1)
      this.#out.push(messageText(next))
      const place = this.#places.get(next.to)
      if (place === undefined || place.down) {
        this.#out.push(`  ${next.to} is down`)
        continue
      }
      place.core.step(next)
      if (next.type === 'snapshot') this.#places.get(next.from)?.core.snapshotSent(next.to, true)
      this.#settle()
    }
    throw new Error('the messages do not come to an end')
  }

  #drop(words: readonly string[]): void {
    const matches = this.#matcher(words)
    for (const item of this.#wire.filter(matches)) this.#out.push(`lost ${messageText(item)}`)
    this.#wire = this.#wire.filter((item) => !matches(item))
  }

  #status(): void {
    for (const [id, { core, down }] of this.#places) {
      if (down) {
        this.#out.push(`${id} down`)
        continue
      }
      const members = core.configuration.map((item) => `${item.raftId}${item.learner ? 'l' : ''}`).join(',')
      const { lastIndex, lastTerm, committed } = core.log
      this.#out.push(
        `${id} ${roleOf(core)} leader=${core.leader} log=i${lastIndex}/t${lastTerm} committed=i${committed} members=${members}`,
      )
    }
  }

  #log(core: RaftCore): void {
    const { offset, lastIndex } = core.log
    this.#out.push(
      lastIndex === offset
        ? `empty behind i${offset}`
        : core.log
            .slice(offset + 1, lastIndex, Infinity)
            .map(entryText)
            .join(' '),
    )
  }
}

function changeOf(kind: string | undefined, raftId: number): ConfigurationChange {
  if (kind === 'add-learner') {
    const { nodeId, address, raftPort } = member(raftId, true)
    return { kind, member: { raftId, nodeId, address, raftPort } }
  }
  if (kind === 'promote' || kind === 'remove') return { kind, raftId }
  throw new Error(`unknown change: ${String(kind)}`)
}

function roleOf(core: RaftCore): string {
  return `${core.role} t${core.term}`
}

function entryText(entry: Entry): string {
  const text = new TextDecoder().decode(entry.data)
  const content = entry.type === 'membership' ? (JSON.parse(text) as { kind: string }).kind : text
  return `i${entry.index}/t${entry.term}${content === '' ? '' : `:${content}`}`
}

function messageText(item: Message): string {
  const parts = [`${item.from}>${item.to} ${item.type} t${item.term}`]
  if (item.type === 'append')
    parts.push(
      `after i${item.index}/t${item.logTerm}`,
      `[${item.entries.map(entryText).join(' ')}]`,
      `commit i${item.commit}`,
    )
  if (item.type === 'vote' || item.type === 'pre-vote') parts.push(`log i${item.index}/t${item.logTerm}`)
  if (item.type === 'append-response')
    parts.push(item.reject ? `refused i${item.index}, try i${item.rejectHint}/t${item.logTerm}` : `i${item.index}`)
  else if (item.type.endsWith('vote-response')) parts.push(item.reject ? 'refused' : 'granted')
  if (item.type === 'heartbeat') parts.push(`commit i${item.commit}`)
  if (item.snapshot !== undefined) parts.push(`i${item.snapshot.index}/t${item.snapshot.term}`)
  if (item.context !== 0) parts.push(`context ${item.context}`)
  return parts.join(' ')
}

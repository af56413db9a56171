/** Keeps the ledger in a file, and equal on all managers. No majority is needed for this. */
import { mkdir, readFile, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { checkedJson, parseCheckedJson } from '../../shared/base/checked-file.ts'
import { type Clock, endsWithin } from '../../shared/base/clock.ts'
import { readDate } from '../../shared/base/dates.ts'
import { writeDurably } from '../../shared/base/durable-file.ts'
import { messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { parseMessage } from '../../shared/peer/calls/index.ts'
import { LEDGER } from '../../shared/peer/calls/status.ts'
import type { Peers, ReplyOf, RequestOf } from '../../shared/peer/index.ts'
import { EMPTY_LEDGER, mergeLedgers, type Ledger } from './ledger.ts'

export interface CopyComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly peers: Pick<Peers, 'call' | 'managers'>
  readonly nodeId: string
  readonly file: string
}

/** A lost manager delays each alert by this time. */
const EXCHANGE_TIMEOUT_MS = 2_000

export class LedgerCopies {
  readonly #components: CopyComponents
  readonly #writing = new SerialQueue()
  /** The ledger, as JSON, that the file and each other manager are known to have. */
  readonly #copies = new Map<string, string>()
  #ledger = EMPTY_LEDGER
  #nextSave: Promise<void> | undefined

  constructor(components: CopyComponents) {
    this.#components = components
  }

  get ledger(): Ledger {
    return this.#ledger
  }

  /** A corrupt file is ignored: the other managers have its content. */
  async load(): Promise<void> {
    const { file, logger } = this.#components
    try {
      const content = parseCheckedJson(await readFile(file, 'utf8')) as Partial<Ledger>
      this.add(toLedger(parseMessage(LEDGER, content, 'bad-ledger', 'list of alerts')))
    } catch (error) {
      if (systemErrorCode(error) !== 'ENOENT') logger.warn({ file, reason: messageOf(error) }, 'cannot read the alerts')
    }
  }

  removeFile(): Promise<void> {
    return this.#writing.run(() => rm(this.#components.file, { force: true }))
  }

  add(changes: Partial<Ledger>): void {
    this.#ledger = mergeLedgers(
      this.#ledger,
      { ...EMPTY_LEDGER, ...changes },
      readDate(this.#components.clock).earliestMs,
    )
  }

  /** Updates the copies that are behind. Never rejects: an alert about a full disk or a lost manager must be sent. */
  async spread(signal: AbortSignal): Promise<void> {
    const { peers, nodeId } = this.#components
    const others = peers.managers().filter((id) => id !== nodeId)
    await Promise.all(others.map((id) => this.#update(id, () => this.#fetch(id, true, signal))))
    await this.#save()
  }

  /** Serves `alerts.exchange`. */
  async serve({ callBack }: RequestOf<'alerts.exchange'>, callerId: string, signal: AbortSignal): Promise<Ledger> {
    if (callBack) {
      await this.#fetch(callerId, false, signal)
      await this.#save()
    }
    return this.#ledger
  }

  async #fetch(nodeId: string, callBack: boolean, signal: AbortSignal): Promise<void> {
    const options = { signal, timeoutMs: EXCHANGE_TIMEOUT_MS }
    this.add(toLedger(await this.#components.peers.call(nodeId, 'alerts.exchange', { callBack }, options)))
  }

  /** Does not wait for a hung disk, which may be the subject of an alert. */
  async #save(): Promise<void> {
    const { clock, file } = this.#components
    this.#nextSave ??= this.#writing.run(() => {
      this.#nextSave = undefined
      return this.#update(file, async () => {
        await mkdir(dirname(file), { recursive: true, mode: 0o700 })
        await writeDurably(file, checkedJson(this.#ledger))
      })
    })
    await endsWithin(clock, EXCHANGE_TIMEOUT_MS, this.#nextSave)
  }

  async #update(copy: string, write: () => Promise<void>): Promise<void> {
    const text = JSON.stringify(this.#ledger)
    if (this.#copies.get(copy) === text) return
    try {
      await write()
      this.#copies.set(copy, text)
    } catch (error) {
      this.#components.logger.debug({ copy, reason: messageOf(error) }, 'alerts not copied')
    }
  }
}

/** Only managers write problems, so the schema checks just the fields that merging reads. */
const toLedger = (checked: ReplyOf<'alerts.exchange'>): Ledger => checked as Ledger

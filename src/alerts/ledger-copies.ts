/** Keeps the ledger in a file, and equal on all managers. No majority is needed for this. */
import { mkdir, readFile, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { checkedJson, parseCheckedJson } from '../base/checked-file.ts'
import type { Clock } from '../base/clock.ts'
import { writeDurably } from '../base/durable-file.ts'
import { invalidArgument, messageOf, systemErrorCode } from '../base/errors.ts'
import { isNumber, isObject, isText, listOf, mapOf } from '../base/json-shape.ts'
import { SerialQueue } from '../base/lifecycle.ts'
import type { Logger } from '../base/logger.ts'
import type { Peers } from '../peer/index.ts'
import { EMPTY_LEDGER, mergeLedgers, type Alert, type Ledger } from './ledger.ts'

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

  constructor(components: CopyComponents) {
    this.#components = components
  }

  get ledger(): Ledger {
    return this.#ledger
  }

  /** A damaged file is ignored: the other managers have its content. */
  async load(): Promise<void> {
    const { file, logger } = this.#components
    try {
      this.add(parseLedger(parseCheckedJson(await readFile(file, 'utf8'))))
    } catch (error) {
      if (systemErrorCode(error) !== 'ENOENT') logger.warn({ file, reason: messageOf(error) }, 'cannot read the alerts')
    }
  }

  removeFile(): Promise<void> {
    return this.#writing.run(() => rm(this.#components.file, { force: true }))
  }

  add(changes: Partial<Ledger>): void {
    this.#ledger = mergeLedgers(this.#ledger, { ...EMPTY_LEDGER, ...changes }, this.#components.clock.wallMs())
  }

  /** Updates the copies that are behind. Never rejects: an alert about a full disk or a lost manager must be sent. */
  async spread(signal: AbortSignal): Promise<void> {
    const { peers, nodeId } = this.#components
    const others = peers.managers().filter((id) => id !== nodeId)
    await Promise.all(others.map((id) => this.#update(id, () => this.#fetch(id, true, signal))))
    await this.#save()
  }

  /** Serves `alerts.exchange`. A ledger fits only into a reply, so a caller that has news asks to be called back. */
  async serve(request: unknown, callerId: string, signal: AbortSignal): Promise<Ledger> {
    if ((request as { readonly callBack?: unknown } | null)?.callBack === true) {
      await this.#fetch(callerId, false, signal)
      await this.#save()
    }
    return this.#ledger
  }

  async #fetch(nodeId: string, callBack: boolean, signal: AbortSignal): Promise<void> {
    const options = { signal, timeoutMs: EXCHANGE_TIMEOUT_MS }
    this.add(parseLedger(await this.#components.peers.call(nodeId, 'alerts.exchange', { callBack }, options)))
  }

  #save(): Promise<void> {
    const { file } = this.#components
    return this.#writing.run(() =>
      this.#update(file, async () => {
        await mkdir(dirname(file), { recursive: true, mode: 0o700 })
        await writeDurably(file, checkedJson(this.#ledger))
      }),
    )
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

function isAlert(value: unknown): boolean {
  const { id, problem, startedMs, endedMs, sent } = (value ?? {}) as Partial<Alert>
  const hasProblem = isText(problem?.ID) && isObject(problem?.Subject) && listOf(isText)(problem?.Services)
  return isText(id) && hasProblem && [startedMs, endedMs].every(isNumber) && listOf(isText)(sent)
}

function parseLedger(value: unknown): Ledger {
  const { alerts, attempts } = (value ?? {}) as Partial<Ledger>
  if (listOf(isAlert)(alerts) && mapOf(isObject)(attempts)) return value as Ledger
  throw invalidArgument('bad-ledger', 'the list of alerts is malformed')
}

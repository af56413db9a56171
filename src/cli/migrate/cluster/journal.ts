/**
 * The journal of the migrations from one source. The new cluster keeps it in a config, so any client can continue or
 * undo them. Each step is stored before it is taken.
 */
import { hash } from 'node:crypto'
import { gunzipSync, gzipSync } from 'node:zlib'
import type { HttpEnableRequest } from '../../../shared/api-types/http.ts'
import type { Config } from '../../../shared/api-types/swarm.ts'
import { conflict } from '../../../shared/base/errors.ts'
import { UNFINISHED_LABEL } from '../../../shared/api-types/migration-labels.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import type { EngineClient } from '../../client.ts'
import { unlessMissing } from '../calls.ts'
import type { DataItem, NewService, Original } from '../model.ts'

/**
 * - `switching`: the old tasks may have stopped. No client can reach the new ones, so a rollback loses nothing.
 * - `open`: clients may have written to the new tasks. Nothing is copied any more.
 * - `moved`: the new tasks have been healthy.
 * - `undoing`: the new services may have been removed.
 */
export type Phase = 'switching' | 'open' | 'moved' | 'undoing'

export interface Migration {
  readonly names: readonly string[]
  readonly phase: Phase
  readonly originals: readonly Original[]
  readonly services: readonly NewService[]
  readonly data: readonly DataItem[]
  /** The settings with which it turns the HTTP ingress on. Missing if it leaves that alone. */
  readonly http?: HttpEnableRequest | undefined
  /** The time of each new node after the last copy. */
  readonly clocks: Readonly<Record<string, string>>
  /** The ids of the new services that an undo has removed. Their tasks may still run. */
  readonly removed: readonly string[]
}

export interface JournalEntries {
  /** The run that has written them. */
  readonly runId?: string
  /** See `MigrationInput.owned`. */
  readonly owned: readonly string[]
  readonly migrations: readonly Migration[]
}

const LABEL = 'essaim.migration.source'

export class Journal {
  entries: JournalEntries = { owned: [], migrations: [] }
  readonly #target: EngineClient
  readonly #key: string
  readonly #runId = crypto.randomUUID()
  /** The version that this run has found at its start. */
  #firstVersionId: string | undefined
  readonly #requireLock: () => Promise<void>
  /** Oldest first. The data of a config cannot change, so each state is a new one. */
  #versions: readonly { readonly id: string; readonly number: number }[] = []

  constructor(target: EngineClient, sourceId: string, requireLock: () => Promise<void>) {
    this.#target = target
    this.#key = hash('sha256', sourceId).slice(0, 12)
    this.#requireLock = requireLock
  }

  async load(): Promise<void> {
    const query = { filters: { label: [`${LABEL}=${this.#key}`] } }
    // A deployer could create a config with this label, but not one without an owner.
    const all = (await this.#target.json<Config[]>('GET', '/configs', { query })).filter(
      ({ Spec }) => ownerOf(Spec.Labels ?? {}) === '',
    )
    this.#versions = all
      .map(({ ID, Spec }) => ({ id: ID, number: Number(Spec.Name?.split('-').at(-1)) }))
      .sort((a, b) => a.number - b.number)
    const newest = this.#versions.at(-1)
    this.#firstVersionId ??= newest?.id ?? ''
    if (newest === undefined) return
    const { Spec } = await this.#target.json<Config>('GET', `/configs/${newest.id}`)
    this.entries = JSON.parse(gunzipSync(Buffer.from(Spec.Data ?? '', 'base64')).toString()) as JournalEntries
  }

  /**
   * Reads the journal again, because a write whose response was lost may have succeeded.
   *
   * @throws conflict `migrate-running` if another run has written it, while this one did not have the lock
   */
  async reload(): Promise<void> {
    await this.load()
    if (this.entries.runId !== this.#runId && this.#versions.at(-1)?.id !== this.#firstVersionId)
      throw conflict('migrate-running', 'another "essaim migrate" has taken over')
  }

  /** Replaces the migration of these names; without one, removes it. */
  record(names: readonly string[], migration: Migration | undefined, owned = this.entries.owned): Promise<void> {
    const others = this.entries.migrations.filter((each) => !each.names.some((name) => names.includes(name)))
    return this.#save({
      runId: this.#runId,
      owned: [...new Set(owned)],
      migrations: migration ? [...others, migration] : others,
    })
  }

  async #save(entries: JournalEntries): Promise<void> {
    await this.#requireLock()
    const number = (this.#versions.at(-1)?.number ?? 0) + 1
    const Data = gzipSync(JSON.stringify(entries)).toString('base64')
    const unfinished = entries.migrations.filter(({ phase }) => phase !== 'moved').flatMap(({ names }) => names)
    const Labels = { [LABEL]: this.#key, ...(unfinished.length > 0 && { [UNFINISHED_LABEL]: unfinished.join() }) }
    const body = { Name: `essaim-migration-${this.#key}-${number}`, Labels, Data }
    const { ID: id } = await this.#target.json<{ ID: string }>('POST', '/configs/create', { body })
    const older = this.#versions
    this.entries = entries
    this.#versions = [{ id, number }]
    for (const each of older) await this.#target.json('DELETE', `/configs/${each.id}`).catch(unlessMissing)
  }
}

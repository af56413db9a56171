/**
 * The SQLite files of the metrics: one for each tier, so that corruption costs only that tier. All calls block, so only
 * `thread.ts` uses this. Files are open only during a call.
 */
import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import type { DateRange } from '../../../shared/base/clock.ts'
import { toPossibleDates } from '../../../shared/base/dates.ts'
import { pathExists } from '../../../shared/base/read-state.ts'
import { isCorruption, prepareFile } from '../sqlite.ts'
import { AT, COLUMNS, type Sample } from './samples.ts'
import { HOUR_MS, RETENTION_MS, TIERS, type SeriesLayer, type SeriesQuery, type Source, type Tier } from './tiers.ts'

/** See docs/design/records.md#format-versions. */
const FORMAT = 1
/** Rows are ordered by time, so that a write touches few pages. `step` is the time divided by the tier's step. */
const SCHEMA = `
  BEGIN;
  CREATE TABLE IF NOT EXISTS nodes (id INTEGER PRIMARY KEY, nodeId TEXT NOT NULL UNIQUE);
  CREATE TABLE IF NOT EXISTS steps (node INTEGER, step INTEGER, ms INTEGER NOT NULL, PRIMARY KEY (node, step)) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS series (
    id INTEGER PRIMARY KEY, node INTEGER, kind TEXT, name TEXT, service TEXT, stack TEXT, serviceId TEXT, lastStep INTEGER,
    UNIQUE (node, kind, name, service, stack));
  CREATE TABLE IF NOT EXISTS amounts (
    node INTEGER, step INTEGER, series INTEGER, ${COLUMNS.map((name) => `${name} INTEGER`).join()},
    PRIMARY KEY (node, step, series)) WITHOUT ROWID;
  COMMIT;`
const ADD_NODE = 'INSERT INTO nodes (nodeId) VALUES (?) ON CONFLICT DO UPDATE SET id = id RETURNING id'
const ADD_STEP = 'INSERT INTO steps VALUES (?,?,?) ON CONFLICT DO UPDATE SET ms = ms + excluded.ms'
const RENEW_SERIES = `UPDATE series SET serviceId = :serviceId, lastStep = max(lastStep, :step)
  WHERE (node, kind, name, service, stack) = (:node, :kind, :name, :service, :stack) RETURNING id`
/**
 * A node with more series in a tier gets no new ones, so that a hostile one cannot fill a manager's disk with names.
 */
const MAX_SERIES = 10_000
const ADD_SERIES = `INSERT INTO series SELECT NULL, :node, :kind, :name, :service, :stack, :serviceId, :step
  WHERE (SELECT count(*) FROM series WHERE node = :node) < ${MAX_SERIES} RETURNING id`
const ADD_AMOUNTS = `INSERT INTO amounts VALUES (?,?,?,${COLUMNS.map(() => '?').join()})
  ON CONFLICT DO UPDATE SET ${COLUMNS.map((name) => `${name} = ${name} + excluded.${name}`).join()}`

/** So many rows still fit into a reply between nodes. */
const MAX_ROWS = 100_000

/**
 * `scarce` keeps only an hour of the finest samples and of the copy, whose size workers decide. `none` deletes both.
 */
export type DiskRoom = 'enough' | 'scarce' | 'none'

export class MetricsDatabase {
  readonly #directory: string

  constructor(directory: string) {
    this.#directory = directory
  }

  /**
   * Adds the samples to each tier, and deletes expired samples. If a tier fails, the others still get them.
   *
   * @throws the error of the first tier that failed
   */
  add(source: Source, samples: readonly Sample[], room: DiskRoom, date = dateOf(samples)): void {
    mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
    const errors: unknown[] = []
    for (const tier of TIERS[source]) {
      const givesWay = (source === 'copy' || tier === TIERS.own[0]) && room !== 'enough'
      try {
        if (givesWay && room === 'none') this.#remove(tier)
        else this.#use(tier, (db) => write(db, givesWay ? { ...tier, keepMs: HOUR_MS } : tier, samples, date))
      } catch (error) {
        errors.push(error)
      }
    }
    if (errors.length > 0) throw errors[0]
  }

  /** Reads the coarsest tier that is fine enough. Coarser ones supply the time before its first sample. */
  read(source: Source, nodeId: string, query: SeriesQuery): readonly SeriesLayer[] {
    const tiers: readonly Tier[] = TIERS[source]
    const first = tiers.findLastIndex(({ stepMs }) => stepMs <= query.stepMs)
    const layers: SeriesLayer[] = []
    let coveredFromMs = Infinity
    for (const tier of tiers.slice(Math.max(first, 0))) {
      const stepMs = Math.max(tier.stepMs, query.stepMs)
      const endMs = Math.min(query.endMs, Math.floor(coveredFromMs / stepMs) * stepMs)
      if (endMs <= query.startMs || !pathExists(join(this.#directory, tier.file))) continue
      const layer = this.#use(tier, (db) => readLayer(db, tier, nodeId, { ...query, stepMs, endMs }))
      if (layer === undefined) continue
      layers.push(layer)
      coveredFromMs = layer.steps[0]?.[0] ?? coveredFromMs
    }
    return layers
  }

  /** Returns undefined if the file was corrupt. It is then deleted, and the next write starts a new one. */
  #use<T>(tier: Tier, work: (db: DatabaseSync) => T): T | undefined {
    const db = new DatabaseSync(join(this.#directory, tier.file))
    try {
      prepareFile(db, FORMAT)
      db.exec(SCHEMA)
      return work(db)
    } catch (error) {
      if (!isCorruption(error)) throw error
      this.#remove(tier)
      return undefined
    } finally {
      db.close()
    }
  }

  #remove({ file }: Tier): void {
    for (const suffix of ['-journal', '']) rmSync(join(this.#directory, file + suffix), { force: true })
  }
}

/** Returns the date of the newest sample. */
function dateOf(samples: readonly Sample[]): DateRange {
  const nowMs = samples.at(-1)?.startMs ?? 0
  return { earliestMs: nowMs, latestMs: nowMs, isSetBack: false }
}

/** Closing the file rolls a failed transaction back. */
function write(db: DatabaseSync, tier: Tier, samples: readonly Sample[], date: DateRange): void {
  const addNode = db.prepare(ADD_NODE)
  const addStep = db.prepare(ADD_STEP)
  const renewSeries = db.prepare(RENEW_SERIES)
  const addSeries = db.prepare(ADD_SERIES)
  const addAmounts = db.prepare(ADD_AMOUNTS)
  db.exec('BEGIN')
  for (const { nodeId, startMs, measurements } of samples) {
    const node = Number(addNode.get(nodeId)?.['id'])
    const step = Math.floor(startMs / tier.stepMs)
    addStep.run(node, step, measurements[0]?.amounts[AT.ms] ?? 0)
    for (const { kind, name, service, stack, serviceId, amounts } of measurements) {
      const subject = { node, step, kind, name, service, stack, serviceId }
      const series = (renewSeries.get(subject) ?? addSeries.get(subject))?.['id']
      if (series !== undefined) addAmounts.run(node, step, series, ...COLUMNS.map((_, index) => amounts[index] ?? 0))
    }
  }
  expire(db, tier, samples, date)
  db.exec('COMMIT')
}

function expire(db: DatabaseSync, { stepMs, keepMs }: Tier, samples: readonly Sample[], date: DateRange): void {
  const newestExpired = db.prepare(
    'SELECT step FROM steps WHERE node = ? AND step <= ? ORDER BY step DESC LIMIT 1 OFFSET ?',
  )
  const removals = [
    db.prepare('DELETE FROM amounts WHERE node = ? AND step <= ?'),
    db.prepare('DELETE FROM steps WHERE node = ? AND step <= ?'),
    db.prepare('DELETE FROM series WHERE node = ? AND lastStep <= ?'),
  ]
  // Samples from a clock that was ahead would count as the newest, and displace the real ones.
  const lastStep = toPossibleDates(date).lastMs / stepMs
  const measured = new Set(samples.map(({ nodeId }) => nodeId))
  const forgottenStep = Math.floor((date.earliestMs - RETENTION_MS) / stepMs)
  for (const { id, nodeId } of db.prepare('SELECT * FROM nodes').all() as { id: number; nodeId: string }[]) {
    const step = measured.has(nodeId) ? newestExpired.get(id, lastStep, keepMs / stepMs)?.['step'] : forgottenStep
    if (step !== undefined) for (const removal of removals) removal.run(id, step)
  }
}

const KINDS = { node: ['node'], service: ['task', 'route'], task: ['task'], route: ['route'] }

function readLayer(db: DatabaseSync, tier: Tier, nodeId: string, query: SeriesQuery): SeriesLayer | undefined {
  const { by, stepMs, service = null, stacks } = query
  const node = db.prepare('SELECT id FROM nodes WHERE nodeId = ?').get(nodeId)?.['id']
  if (node === undefined) return undefined
  const period = {
    node,
    first: (Math.floor(query.startMs / stepMs) * stepMs) / tier.stepMs,
    end: query.endMs / tier.stepMs,
  }
  const within = 'node = :node AND step >= :first AND step < :end'
  const start = `step / ${stepMs / tier.stepMs} * ${stepMs}`
  const name = by === 'service' ? 'service' : 'name'
  const chosen = `SELECT id, ${name} AS name, serviceId, lastStep FROM series WHERE node = :node
    AND kind IN (SELECT value FROM json_each(:kinds)) ${by === 'service' ? "AND service <> ''" : ''}
    AND (:service IS NULL OR service = :service)
    AND (:stacks IS NULL OR stack IN (SELECT value FROM json_each(:stacks)))`
  const filter = { node, service, kinds: JSON.stringify(KINDS[by]), stacks: stacks ? JSON.stringify(stacks) : null }
  const select = (sql: string, parameters: Record<string, unknown>): unknown[] =>
    db.prepare(sql, { returnArrays: true }).all(parameters as never)
  // With `+` and `CROSS JOIN`, SQLite reads the period once and drops the rows of other series early.
  const rows = select(
    `WITH chosen AS (${chosen}) SELECT name, ${start} AS startMs, ${COLUMNS.map((each) => `total(${each})`).join()}
     FROM amounts CROSS JOIN chosen ON id = +series WHERE ${within} AND +series IN (SELECT id FROM chosen)
     GROUP BY name, startMs LIMIT ${MAX_ROWS + 1}`,
    { ...period, ...filter },
  ) as [name: string, ...row: number[]][]
  if (rows.length > MAX_ROWS) throw new Error('the query has too many values: ask for fewer points or services')
  const serviceIds = new Map(
    select(`SELECT name, serviceId FROM (${chosen}) ORDER BY lastStep`, filter) as [string, string][],
  )
  const steps = select(`SELECT ${start} AS startMs, total(ms) FROM steps WHERE ${within} GROUP BY 1 ORDER BY 1`, period)
  const series = [...Map.groupBy(rows, ([key]) => key)].map(([key, own]) => ({
    name: key,
    serviceId: serviceIds.get(key) ?? '',
    rows: own.map(([, ...row]) => row.slice(0, row.findLastIndex((amount) => amount > 0) + 1)),
  }))
  return { stepMs, steps: steps as SeriesLayer['steps'], series }
}

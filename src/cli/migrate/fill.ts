/** The first part of a migration: objects, images and data come to the new cluster while the old tasks run. */
import { formatSize } from '../../shared/base/units.ts'
import { copyFiles, createReviewContext, withNewIds } from './cluster/objects.ts'
import { importTraefik } from './docker/traefik.ts'
import { targetKey, withContainer, type NewService } from './model.ts'
import type { PreparedMigration } from './prepare.ts'
import type { MigrationSession } from './session.ts'
import { startCopier, type Copier } from './transfer/copy.ts'
import { copyImage, spreadImages } from './transfer/images.ts'

/** As for a move between nodes: the copy is repeated until it is this quick. */
const QUICK_PASS_MS = 3_000
const MAX_PASSES = 3
const PROGRESS_MS = 5_000

export interface FilledCluster {
  readonly services: readonly NewService[]
  readonly copier: Copier
}

/** Changes nothing that runs, so it can be interrupted and repeated. */
export async function fill(
  session: MigrationSession,
  { input, plan, images, traefik }: PreparedMigration,
): Promise<FilledCluster> {
  const { target, helpers, journal, waiting, say } = session
  const created = [...plan.data.map(targetKey), ...plan.files.map(({ id }) => id)]
  await journal.record(plan.names, undefined, [...journal.entries.owned, ...created])
  await createReviewContext(target, plan)
  await copyFiles(session, helpers, plan.files, waiting)
  if (traefik) say(...(await importTraefik(target, traefik, waiting.now())).map((text) => `WARNING: Traefik: ${text}`))
  say('Bring the images to the nodes')
  const services: NewService[] = []
  for (const service of await withNewIds(target, plan.services)) {
    const { Name } = service.spec
    const Image = await copyImage(session, images.get(Name) ?? { kind: 'missing', reference: '' }, waiting.signal)
    services.push({ ...service, spec: { ...withContainer(service.spec, { Image }), Name } })
  }
  await spreadImages(session, services, waiting)
  await helpers.removeAll()
  const copier = await startCopier(helpers, plan.data, input.measurements, waiting)
  for (let pass = 1; pass <= MAX_PASSES && plan.data.length > 0; pass += 1) {
    say(pass === 1 ? 'Copy the data while the old tasks run' : 'Copy what has changed meanwhile')
    const startedMs = waiting.now()
    await copier.pass(true, reportProgress(session))
    if (waiting.now() - startedMs < QUICK_PASS_MS) break
  }
  return { services, copier }
}

/** Returns a function that counts bytes, and prints their sum from time to time. */
export function reportProgress({ waiting, say }: MigrationSession): (count: number) => void {
  let bytes = 0
  let reportedMs = waiting.now()
  return (count) => {
    bytes += count
    if (waiting.now() - reportedMs < PROGRESS_MS) return
    reportedMs = waiting.now()
    say(`  ${formatSize(bytes)} sent, compressed`)
  }
}

/** Looks at both sides, and says what a migration would do. */
import type { HttpEnableRequest } from '../../shared/api-types/http.ts'
import { EssaimError } from '../../shared/base/errors.ts'
import { describeUnmountedFiles } from './docker/unmounted-files.ts'
import { chooseImage, type ImageChoice } from './transfer/images.ts'
import {
  hasRoutes,
  isTraefik,
  type DataMeasurement,
  type DockerSurvey,
  type MigrationPlan,
  type OldService,
} from './model.ts'
import { findRefusal, readDestination } from './cluster/objects.ts'
import type { MigrationInput, RoutingFacts } from './plan/input.ts'
import { planMigration } from './plan/index.ts'
import type { MigrationSession } from './session.ts'
import { takeSurvey } from './docker/survey.ts'
import { readTraefik, type OldTraefik } from './docker/traefik.ts'
import { measure } from './transfer/measure.ts'

export interface PreparedMigration {
  readonly input: MigrationInput & { readonly measurements: ReadonlyMap<string, DataMeasurement> }
  readonly plan: MigrationPlan
  /** By the name of the service. */
  readonly images: ReadonlyMap<string, ImageChoice>
  readonly traefik: OldTraefik | undefined
  readonly http: HttpEnableRequest | undefined
}

/** The result of the search for Traefik's settings. Without them, a route could lose its protection. */
type TraefikReading =
  | { readonly kind: 'none' }
  | { readonly kind: 'read'; readonly traefik: OldTraefik }
  | { readonly kind: 'failed'; readonly problem: string }

/** Changes nothing. @throws not-found `stack`; invalid-argument `migrate-node`; the errors of the helpers */
export async function prepare(session: MigrationSession, names: readonly string[]): Promise<PreparedMigration> {
  const { source, target, helpers, journal, options, waiting } = session
  const [survey, destination] = await Promise.all([takeSurvey(source), readDestination(target)])
  const { owned, migrations } = journal.entries
  const basics = { ...options, survey, destination, names, owned, moved: migrations.flatMap((each) => each.names) }

  // A first plan shows what has to be looked at more closely.
  const draft = planMigration(basics)
  const hasHttp = draft.leaving.some((each) => hasRoutes(each) || isTraefik(each))
  const reading: TraefikReading = hasHttp ? await findTraefik(session, survey) : { kind: 'none' }
  const traefik = reading.kind === 'read' ? reading.traefik : undefined
  const routing = hasHttp && reading.kind !== 'failed' ? await readRouting(session, traefik) : undefined
  const input = { ...basics, routing, measurements: await measure(helpers, draft.data, waiting) }

  const plan = planMigration(input)
  const moving = plan.leaving.filter(({ name }) => plan.services.some(({ spec }) => spec.Name === name))
  const images = await chooseImages(session, moving)
  const notes = [...plan.notes, ...(await describeUnmountedFiles(source, moving))]
  const problems = [...plan.problems, ...describeMissingImages(plan, images)]
  if (reading.kind === 'failed') problems.push(reading.problem)
  const refusal = problems.length === 0 ? await findRefusal(target, plan) : undefined
  if (refusal !== undefined) problems.push(refusal)
  const http = routing?.isIngressEnabled ? undefined : traefik?.enable
  return { input, plan: { ...plan, notes, problems }, images, traefik, http }
}

async function findTraefik(
  { source, options, waiting }: MigrationSession,
  survey: DockerSurvey,
): Promise<TraefikReading> {
  const running = survey.services.filter((each) => isTraefik(each) && each.original.running > 0)
  const [proxy, second] = running.filter(({ name }) => !options.kept.includes(name))
  if (proxy === undefined) return { kind: 'none' }
  const advise = (name: string): string =>
    `run "essaim http import" and "essaim http enable" yourself, and add --keep ${name}`
  if (second)
    return { kind: 'failed', problem: `only one Traefik is imported; for ${second.name}, ${advise(second.name)}` }
  try {
    return { kind: 'read', traefik: await readTraefik(source, proxy, waiting) }
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return {
      kind: 'failed',
      problem: `cannot read the settings of ${proxy.name}: ${error.message}; ${advise(proxy.name)}`,
    }
  }
}

async function readRouting({ target }: MigrationSession, traefik: OldTraefik | undefined): Promise<RoutingFacts> {
  const { Enabled, HttpPort, HttpsPort } = await target.call('GET /http')
  const working = (await target.call('GET /http/import')).filter(({ Problem }) => Problem === '')
  return {
    traefik,
    isIngressEnabled: Enabled,
    ingressPorts: { http: HttpPort, https: HttpsPort },
    importedMiddlewares: working.flatMap(({ Name }) => /^middleware\/(.*)/.exec(Name)?.[1] ?? []),
  }
}

async function chooseImages(
  session: MigrationSession,
  services: readonly OldService[],
): Promise<PreparedMigration['images']> {
  const choices = services.map(async (service) => [service.name, await chooseImage(session, service)] as const)
  return new Map(await Promise.all(choices))
}

function describeMissingImages({ services }: MigrationPlan, images: PreparedMigration['images']): readonly string[] {
  return services
    .filter(({ spec, running }) => running > 0 && images.get(spec.Name)?.kind === 'missing')
    .map(({ spec }) => `${spec.Name}: neither Docker nor a registry has its image`)
}

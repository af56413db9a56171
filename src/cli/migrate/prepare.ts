/** Looks at both sides, and says what a migration would do. */
import type { HttpEnableRequest, HttpStatus } from '../../shared/api-types/http.ts'
import { EssaimError, messageOf } from '../../shared/base/errors.ts'
import { chooseImage, type ImageChoice } from './transfer/images.ts'
import { hasRoutes, isTraefik, type DataMeasurement, type MigrationPlan, type DockerSurvey } from './model.ts'
import { findRefusal, readDestination } from './cluster/objects.ts'
import type { MigrationInput } from './plan/input.ts'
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

export async function prepare(session: MigrationSession, names: readonly string[]): Promise<PreparedMigration> {
  const { source, target, helpers, journal, options, waiting } = session
  const [survey, destination] = await Promise.all([takeSurvey(source), readDestination(target)])
  const { owned, migrations } = journal.entries
  const unmeasured = { ...options, survey, destination, names, owned, moved: migrations.flatMap((each) => each.names) }
  const input = { ...unmeasured, measurements: await measure(helpers, planMigration(unmeasured).data, waiting) }
  const plan = planMigration(input)
  const recreated = plan.leaving.filter(({ name }) => plan.services.some(({ spec }) => spec.Name === name))
  const images = new Map(
    await Promise.all(recreated.map(async (each) => [each.name, await chooseImage(session, each)] as const)),
  )
  const problems = [...plan.problems]
  for (const { spec, running } of plan.services)
    if (running > 0 && images.get(spec.Name)?.kind === 'missing')
      problems.push(`${spec.Name}: neither Docker nor a registry has its image`)
  const traefik = await findTraefik(session, survey, plan, problems)
  const refusal = problems.length === 0 ? await findRefusal(target, plan) : undefined
  const needsIngress = traefik !== undefined && !(await target.json<HttpStatus>('GET', '/http')).Enabled
  const http = needsIngress ? traefik.enable : undefined
  return { input, plan: { ...plan, problems: [...problems, ...(refusal ? [refusal] : [])] }, images, traefik, http }
}

/** Without Traefik's settings, a route could lose its protection. So that is a problem. */
async function findTraefik(
  { source, options, waiting }: MigrationSession,
  survey: DockerSurvey,
  plan: MigrationPlan,
  problems: string[],
) {
  const proxies = survey.services.filter(
    (each) => isTraefik(each) && each.original.running > 0 && !options.kept.includes(each.name),
  )
  const [proxy, second] = plan.leaving.some((each) => hasRoutes(each) || isTraefik(each)) ? proxies : []
  if (proxy === undefined) return undefined
  const advice = (name: string): string =>
    `run "essaim http import" and "essaim http enable" yourself, and add --keep ${name}`
  if (second) problems.push(`only one Traefik is imported; for ${second.name}, ${advice(second.name)}`)
  try {
    return await readTraefik(source, proxy, waiting)
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    problems.push(`cannot read the settings of ${proxy.name}: ${messageOf(error)}; ${advice(proxy.name)}`)
    return undefined
  }
}

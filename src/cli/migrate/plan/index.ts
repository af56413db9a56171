/** Decides what moves, where it goes, and what stands in the way. Pure. */
import type { NetworkCreateRequest } from '../../../shared/api-types/networks.ts'
import type { ServiceSpec } from '../../../shared/api-types/swarm.ts'
import { describeInvalidConsent, toConsentToken } from '../../../shared/releases/consent.ts'
import { notFound } from '../../../shared/base/errors.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { NODE_NETWORKS } from '../../../shared/compose/names.ts'
import { belongsTo, containerOf, hasRoutes, isTraefik, networksOf, type MoveDifference } from '../model.ts'
import type { OldFile, OldService, MigrationPlan } from '../model.ts'
import { checkAccess } from './access.ts'
import type { MigrationInput, Planning } from './input.ts'
import { planData } from './data.ts'
import { mapNodes } from './nodes.ts'
import { describeUnreachable } from '../docker/source.ts'
import { planPlacement } from './placement.ts'
import { checkRoutes } from './routes.ts'

/** @throws not-found `stack`; invalid-argument `migrate-node` */
export function planMigration(input: MigrationInput): MigrationPlan {
  const names = chooseNames(input)
  const leaving = input.survey.services.filter(({ stack }) => names.includes(stack))
  const notes = new Set<string>()
  const problems = new Set<string>()
  const risks = new Set<string>()
  const planning: Planning = {
    ...input,
    leaving,
    note: (text) => void notes.add(text),
    refuse: (text) => void problems.add(text),
    ask: (text) => void risks.add(text),
  }
  for (const service of leaving) checkService(planning, service)
  const moving = leaving.filter((service) => !isTraefik(service) && !isJob(service))
  checkNames(planning, names)
  checkNeighbours(planning)
  const nodes = mapNodes(planning)
  const { data, services } = planData({ ...planning, nodes }, moving)
  const placed = planPlacement(planning, services, nodes)
  const specs = moving.map(({ spec }) => spec)
  const networks = planNetworks(planning, specs)
  const files = planFiles(planning, specs, names)
  checkAccess(planning, moving)
  checkRoutes(planning, specs)
  checkConsent(planning, names, [...risks])
  return { names, leaving, ...placed, networks, files, data, nodes, notes: [...notes], problems: [...problems] }
}

function checkConsent({ confirmed, note, refuse }: Planning, names: readonly string[], risks: readonly string[]): void {
  const problem = describeInvalidConsent(confirmed)
  if (problem !== undefined) refuse(problem)
  const token = toConsentToken(names.toSorted().join(), risks)
  for (const risk of risks) {
    if (confirmed.includes(token)) note(risk)
    else refuse(`${risk}; to accept that, add --confirm ${token}`)
  }
}

function chooseNames({ survey, names, moved }: MigrationInput): readonly string[] {
  const all = [...new Set(survey.services.map(({ stack }) => stack))].filter((name) => !moved.includes(name))
  const unknown = names.find((name) => !all.includes(name))
  if (unknown === undefined && all.length > 0) return names.length > 0 ? [...new Set(names)] : all
  const what = unknown === undefined ? 'no stack or Compose project to move' : `no stack or Compose project ${unknown}`
  const advice = all.length > 0 ? `it has ${all.join(', ')}` : 'for a swarm, the first --from must be a manager'
  throw notFound('stack', `Docker has ${what}; ${advice}`)
}

const isJob = ({ spec }: OldService): boolean => Boolean(spec.Mode?.ReplicatedJob ?? spec.Mode?.GlobalJob)

function checkService(planning: Planning, service: OldService): void {
  const { survey, note, refuse } = planning
  const { name, spec, differences, tasks } = service
  for (const { node } of tasks) {
    const machine = survey.nodes.find(({ id }) => id === node)
    if (machine?.found === undefined) refuse(describeUnreachable(machine?.hostname ?? node))
  }
  if (isTraefik(service)) {
    note(`${name} is replaced by Essaim's HTTP ingress; remove it from your Compose file`)
    return
  }
  if (isJob(service)) {
    if (service.original.running > 0) refuse(`the job ${name} is running; wait for its end`)
    note(`${name} is a job, which would run again; it comes with your next "essaim stack deploy"`)
    return
  }
  reportDifferences(planning, name, differences)
  if (spec.Mode?.Replicated?.Replicas === 0) note(`${name} does not run, and gets 0 replicas`)
  else if (service.original.running === 0) note(`${name} has no running task, so the migration does not wait for it`)
  for (const { HostIP, PublishedPort } of spec.EndpointSpec?.Ports ?? [])
    if (HostIP && !HostIP.startsWith('127.')) note(`${name} keeps its port ${PublishedPort} for the address ${HostIP}`)
}

function reportDifferences(
  { note, ask, refuse }: Planning,
  name: string,
  differences: readonly MoveDifference[],
): void {
  for (const difference of differences) {
    const text = `${name}: ${difference.text}`
    if (difference.kind === 'question') ask(text)
    else if (difference.kind === 'refusal') refuse(text)
    else note(text)
  }
}

function checkNames({ destination, leaving, refuse }: Planning, names: readonly string[]): void {
  for (const { Spec } of destination.services) {
    const stack = Spec.Labels?.[STACK_LABEL] ?? ''
    if (names.includes(stack)) refuse(`the new cluster has a stack ${stack} already; remove it there`)
    else if (leaving.some(({ name }) => name === Spec.Name))
      refuse(`the new cluster has a service ${Spec.Name} already; remove it there`)
  }
}

/** The networks of the two sides do not connect. Essaim's ingress replaces the one that leads to Traefik. */
function checkNeighbours({ survey, leaving, moved, note, refuse }: Planning): void {
  const staying = survey.services.filter((each) => !leaving.includes(each) && !moved.includes(each.stack))
  const ofProxy = survey.services.filter(isTraefik).flatMap(({ spec }) => networksOf(spec))
  const used = leaving.flatMap(({ spec }) => networksOf(spec)).filter((name) => !NODE_NETWORKS.includes(name))
  for (const other of staying.filter((each) => !isTraefik(each))) {
    const shared = networksOf(other.spec).find((name) => used.includes(name) && !ofProxy.includes(name))
    if (shared !== undefined)
      refuse(`${other.stack} uses the network ${shared} too; name it too, so that they move together`)
    if (leaving.some(isTraefik) && hasRoutes(other))
      refuse(`${other.stack} needs Traefik; move it first, or name it too`)
  }
  for (const container of survey.nodes.flatMap(({ found }) => found?.running ?? [])) {
    const shared = Object.keys(container.NetworkSettings.Networks).find((name) => used.includes(name))
    if (shared !== undefined && !survey.services.some(({ original }) => belongsTo(original, container)))
      note(`the container ${container.Names[0]?.slice(1)} stays in Docker, and loses its neighbours on ${shared}`)
  }
}

function planNetworks(planning: Planning, specs: readonly ServiceSpec[]): readonly NetworkCreateRequest[] {
  const { survey, destination, note, ask, refuse } = planning
  const names = [...new Set(specs.flatMap(networksOf))].filter((name) => !NODE_NETWORKS.includes(name))
  return names.flatMap((name) => {
    const { request, differences = [] } = survey.networks.get(name) ?? {}
    reportDifferences(planning, name, differences)
    const existing = destination.networks.find(({ Name }) => Name === name)
    if (existing !== undefined) {
      if (existing.isUsed) note(`the network ${name} is shared with services that the new cluster has already`)
      if (request?.Internal === true && !existing.isInternal)
        ask(`the network ${name} is internal in Docker, but not in the new cluster`)
      return []
    }
    if (request?.Driver === 'overlay' || request?.Driver === 'bridge') return [{ ...request, Scope: 'swarm' }]
    refuse(`the network ${name} depends on the settings of its machines; create it in the new cluster first`)
    return []
  })
}

/** Returns the secrets and configs to create: those that the services use, and the others of their stacks. */
function planFiles(planning: Planning, specs: readonly ServiceSpec[], names: readonly string[]): readonly OldFile[] {
  const { survey, destination, owned, kept, refuse } = planning
  const used = specs
    .map(containerOf)
    .flatMap(({ Secrets, Configs }) => [
      ...(Secrets ?? []).map(({ SecretID }) => SecretID),
      ...(Configs ?? []).map(({ ConfigID }) => ConfigID),
    ])
  return survey.files.filter(({ kind, id, spec: { Name, Labels, Templating } }) => {
    if (!used.includes(id) && !names.includes(Labels?.[STACK_LABEL] ?? '')) return false
    const exists = destination.files.includes(`${kind} ${Name}`)
    if (exists && !owned.includes(id) && !kept.includes(Name))
      refuse(`the new cluster has a ${kind} ${Name} already; remove it there, or use it with --keep ${Name}`)
    if (!exists && kind === 'secret' && Templating)
      refuse(
        `the secret ${Name} is a template, which Docker never shows; create it in the new cluster, and add --keep ${Name}`,
      )
    return !exists
  })
}

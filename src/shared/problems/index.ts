/**
 * Decides what is wrong with a cluster. Pure. `essaim status`, alerts, `docker info` and the warnings of `backup` and
 * `http` all get their sentences from here.
 *
 * Each file checks one kind of object, and returns a finding for everything that is wrong. A finding may name another
 * one as its cause. `findProblems` then reports only the cause, so a dead node is one problem and not forty.
 */
import type { Problem } from '../../../proto/gen/status.ts'
import { toDate } from '../base/dates.ts'
import { findBackupProblems } from './backups.ts'
import { findBuilderProblems } from './builders.ts'
import type { Checks } from './checks.ts'
import { findContainerProblems } from './containers.ts'
import { findContainmentProblems } from './containment.ts'
import type { StatusFacts } from './facts.ts'
import { findFaultProblems } from './faults.ts'
import { createFinding, type ProblemFinding } from './finding.ts'
import { findGitProblem } from './git.ts'
import { toGrantsProblem, toOrphanedRunProblem, toReviewProblem } from './grants.ts'
import { findCertificateProblems, findRouteProblems } from './http.ts'
import { findStopProblem, withoutStoppedSlots } from './stops.ts'
import { findKeyProblems, findRootProblems } from './keys.ts'
import { findMaintenanceProblem } from './maintenance.ts'
import { findUnfinishedMoves } from './migrations.ts'
import { findOverlaps } from './networks.ts'
import { findLostMajority, findNodeProblems } from './nodes.ts'
import { findPortProblems, toTakenPortProblem } from './ports.ts'
import { findReleaseProblems, withRecentRelease } from './releases.ts'
import { findServiceProblem } from './services.ts'
import { findSpreadProblems } from './spread.ts'
import { findStrainProblems } from './strains.ts'
import { findVolumeProblems } from './volumes.ts'

export { findBackupProblems } from './backups.ts'
export { Checks } from './checks.ts'
export { withOwnCondition } from './conditions.ts'
export type { BackupFacts, StatusFacts, CheckedService, CrowdedService, ShadowedData, UncoveredData } from './facts.ts'
export type {
  CheckedFault,
  Competitor,
  JoinedMembers,
  ExposedPort,
  GitFacts,
  MissingBuilder,
  RouteConflict,
  ExceedingStack,
  OrphanedRun,
  TakenPort,
  UnreviewedGrant,
  WaitingStart,
} from './facts.ts'
export { listProblemsWithoutManager, toFaultReports, toUnnamedFault } from './faults.ts'
export {
  formatMessage,
  formatProblem,
  takeTurns,
  toApiProblem,
  toNodeSubject,
  toServiceSubject,
  toVolumeSubject,
} from './finding.ts'
export { concernsHttp, sumRoutes, toRouteReports } from './http.ts'
export { describeMaintenance, describeOpen } from './maintenance.ts'
export { isUnfinishedJournal } from './migrations.ts'
export { listReported } from './nodes.ts'
export { describeExposure } from './ports.ts'
export { formatReminder } from './reminders.ts'
export { MAX_FAULTS, parseNodeReport } from './reports.ts'
export { isInCrashLoop } from './services.ts'
export { findShortage } from './space.ts'
export { listStoppedServices } from './stops.ts'

/** Returns the cluster's problems: the critical ones first. Among equals, those that may cause others come first. */
export function findProblems(facts: StatusFacts, checks: Checks): readonly Problem[] {
  // Without a leader, nothing updates the store, so its other facts may be wrong.
  const findings = facts.hasMajority ? findInStore(facts, checks) : [findLostMajority(facts)]
  const faults = findFaultProblems([...(facts.faults ?? []), ...checks.faults], facts)
  return foldEffects([...findings, ...faults].map((finding) => withDate(facts, finding))).sort(
    (a, b) =>
      Number(b.critical) - Number(a.critical) ||
      Number(isFault(b)) - Number(isFault(a)) ||
      Number(isCondition(b)) - Number(isCondition(a)) ||
      (a.id < b.id ? -1 : 1),
  )
}

/** By a name that continues "the check of". An error in one of them leaves the others intact. */
const SECTIONS: Readonly<Record<string, (facts: StatusFacts, checks: Checks) => readonly ProblemFinding[]>> = {
  nodes: findNodeProblems,
  services: findServiceProblems,
  spreading: findSpreadProblems,
  containers: findContainerProblems,
  resources: findStrainProblems,
  containment: findContainmentProblems,
  ports: (facts) => [...findPortProblems(facts), ...(facts.takenPorts ?? []).map(toTakenPortProblem)],
  grants: ({ exceedingStacks = [], orphanedRuns = [], unreviewedGrants = [] }) => [
    ...exceedingStacks.map(toGrantsProblem),
    ...orphanedRuns.map(toOrphanedRunProblem),
    ...unreviewedGrants.map(toReviewProblem),
  ],
  releases: findReleaseProblems,
  repositories: ({ repositories = [] }) => repositories.flatMap((repository) => findGitProblem(repository) ?? []),
  builders: findBuilderProblems,
  maintenance: findMaintenanceProblem,
  migrations: findUnfinishedMoves,
  networks: findOverlaps,
  volumes: findVolumeProblems,
  backups: ({ backups }) => (backups ? findBackupProblems(backups) : []),
  routes: findRouteProblems,
  certificates: (facts) => [...findCertificateProblems(facts), ...findRootProblems(facts)],
  keys: findKeyProblems,
  alerts: ({ undelivered }) => Object.entries(undelivered).map(toUndelivered),
}

function findInStore(facts: StatusFacts, checks: Checks): readonly ProblemFinding[] {
  const findings = Object.entries(SECTIONS).flatMap(([name, find]) => checks.list(name, () => find(facts, checks)))
  // A broken preview is normal, and must wake nobody.
  const previews = new Set((facts.repositories ?? []).flatMap((repository) => repository.previews))
  return findings
    .filter(({ subject }) => !previews.has(subject?.stack ?? ''))
    .map((finding) => checks.run('releases', () => withRecentRelease(facts, finding)) ?? finding)
}

function findServiceProblems(facts: StatusFacts, checks: Checks): readonly ProblemFinding[] {
  return facts.services.flatMap((checked) => {
    const find = () => findServiceProblem(facts, withoutStoppedSlots(checked)) ?? findStopProblem(facts, checked)
    return checks.run('services', find, { type: 'service', id: checked.service.id }) ?? []
  })
}

function withDate({ nowMs, dateMs }: StatusFacts, finding: ProblemFinding): ProblemFinding {
  return { ...finding, sinceMs: toDate(finding.sinceMs, { updatedAtMs: nowMs, updatedDateMs: dateMs }) }
}

const isFault = ({ kind }: Problem): boolean => kind === 'internal-fault'
const isCondition = ({ kind }: Problem): boolean => kind === 'node-condition'

function toUndelivered([name, error]: readonly [string, string]): ProblemFinding {
  return createFinding('alert-undelivered', `alert/${name}`, {
    subject: { type: 'alert', id: '', name, stack: '' },
    message: `Messages do not reach the alert target ${name}: ${error}`,
    advice: `Check it with "essaim alert test ${name}"`,
  })
}

/** Removes each finding whose cause is among the findings, and records it in its first cause. */
function foldEffects(findings: readonly ProblemFinding[]): Problem[] {
  const byId = new Map(findings.map((finding) => [finding.id, finding]))
  // Causes lead from routes to services to nodes and faults, and never back.
  const findRoot = (finding: ProblemFinding): ProblemFinding => {
    const cause = finding.causes.map((id) => byId.get(id)).find((each) => each !== undefined && each !== finding)
    return cause === undefined ? finding : findRoot(cause)
  }
  return [...Map.groupBy(byId.values(), findRoot)].map(([root, group]) => {
    const { causes: _, ...problem } = root
    const effects = group.filter((finding) => finding !== root)
    return {
      ...problem,
      critical: group.some(({ critical }) => critical),
      services: effects.flatMap(({ id, subject }) => (id.startsWith('service/') && subject ? subject : [])),
      covers: [...root.covers, ...effects.flatMap(({ id, covers }) => [id, ...covers])],
    }
  })
}

/** Converts stored releases to the Engine API's JSON. Pure. */
import { isDeepStrictEqual } from 'node:util'
import { ReleaseOrigin, type Release, type ReleaseContent, ReleaseState } from '../../../../proto/gen/objects.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type * as Json from '../../../shared/api-types/releases.ts'
import { toCauseJson } from '../../../shared/causes/json.ts'
import { findReleaseCause, formatPublicCause, formatReleaseCause } from '../../../shared/causes/releases.ts'
import { mapQuotes, toPublicCause } from '../../../shared/causes/releases.ts'
import { SERVICE } from '../../../shared/service-spec/service.ts'
import { hasImageBackup } from '../../backup/index.ts'
import type { ReadView } from '../../store/index.ts'
import { createOutputFilter, hideValues } from './planning/variables/hide.ts'
import { describeProgress, findCrash } from './running/progress.ts'
import { findUninterruptibleWork } from './model/open-work.ts'
import { findCommand } from './model/commands.ts'
import { contentOf, listLeftServices, listReleases } from './model/records.ts'
import { PUBLIC_FIELD } from './model/specs.ts'
import { hasLiveChanges } from './model/unverified.ts'
import { listPublishedPorts, listUrls, noteUnservedRoutes } from './model/urls.ts'
import { readRecord } from './model/variable-record.ts'

// These lists are indexed by the stored enum values.
const STATES = ['running', 'reverting', 'complete', 'failed', 'cancelled'] as const
const ORIGINS = ['deploy', 'rollback', 'services', 'variables', 'build', 'run'] as const
const STEP_KINDS = [
  'build',
  'distribute',
  'copy',
  'job',
  'update',
  'remove',
  'watch',
  'revert',
  'point',
  'stage',
  'stop',
  'exchange',
  'start',
] as const
const STEP_STATES = ['pending', 'running', 'done', 'failed', 'skipped'] as const

/** A client asks for a running release five times a second. */
const shownChanges = new WeakMap<ReleaseContent, readonly Json.ReleaseChange[]>()

export const toSummary = ({ stack, number, origin, state }: Release): Json.NewestRelease => ({
  Stack: stack,
  Number: number,
  Origin: ORIGINS[origin],
  State: STATES[state],
})

/**
 * Converts a release to JSON, with the current progress of its steps.
 * @param showsValues false for a user who may only view the stack
 */
export function toReleaseJson(view: ReadView, release: Release, showsValues: boolean): Json.Release {
  const { origin, commit, endedAtMs, failedTaskId, lastLines } = release
  const content = contentOf(view, release)
  const changes = shownChanges.getOrInsertComputed(content, () => hideValues(view, release.stack, content))
  const hide = createOutputFilter(content)
  const lostImages = release.lostImages.filter((image) => !hasImageBackup(view, image))
  const command = findCommand(content)
  const Uninterruptible = findUninterruptibleWork(view, release)
  const all = listReleases(view, release.stack)
  const isNewestComplete = all.find(({ state }) => state === ReleaseState.COMPLETE)?.id === release.id
  const RunningServices = listRunningServices(view, release, all)
  const isLive = isNewestComplete && all[0]?.id === release.id
  const URLs = isNewestComplete && showsValues ? listUrls(view, release.stack) : []
  const Ports = isNewestComplete && showsValues ? listPublishedPorts(view, release.stack) : []
  return {
    ...toSummary(release),
    ...(origin === ReleaseOrigin.ROLLBACK && { RollbackTo: release.rollbackTo }),
    ...(release.selection && { Selected: release.selection.services }),
    User: release.user,
    ...(commit !== '' && { Commit: commit }),
    ...(release.commitSubject && { CommitSubject: release.commitSubject }),
    ...(release.commitAuthor && { CommitAuthor: release.commitAuthor }),
    CreatedAt: new Date(release.createdAtMs).toISOString(),
    ...(endedAtMs > 0 && { EndedAt: new Date(endedAtMs).toISOString() }),
    ...(release.state === ReleaseState.FAILED && hasLiveChanges(view, release) && { HasLiveChanges: true }),
    ...(RunningServices.length > 0 && { RunningServices }),
    ...(Uninterruptible !== undefined && { Uninterruptible }),
    ...toFailureJson(release, showsValues ? hide : undefined),
    ...(failedTaskId !== '' && { FailedTask: failedTaskId }),
    ...(lastLines && { LastLines: lastLines.split('\n').map(hide) }),
    ...(lostImages.length > 0 && { LostImages: lostImages }),
    ...(URLs.length > 0 && { URLs }),
    ...(Ports.length > 0 && { Ports }),
    Notes: [...release.notes, ...(isLive ? noteUnservedRoutes(view, release) : [])],
    Changes: showsValues ? changes : changes.map(withoutValues),
    Steps: release.steps.map((step) => {
      const Progress = hide(describeProgress(view, release, step, showsValues))
      const Crash = findCrash(view, release, step)
      const kind = STEP_KINDS[step.kind]
      return {
        Kind: kind === 'job' && step.name === command?.name ? 'command' : kind,
        Name: step.name,
        State: STEP_STATES[step.state],
        ...(Progress && { Progress }),
        ...(Crash && { Crash }),
      }
    }),
  }
}

/** Returns the services that a failed release has left, and that no later release has replaced. */
function listRunningServices(view: ReadView, release: Release, all: readonly Release[]): readonly string[] {
  const later = all.filter(({ number }) => number > release.number)
  if (later.some(({ state }) => state === ReleaseState.COMPLETE)) return []
  const replaced = new Set(later.flatMap((each) => listLeftServices(view, each)))
  return listLeftServices(view, release).filter((name) => !replaced.has(name))
}

/** @param hide removes passwords from a quoted text. Without it, nothing is quoted */
function toFailureJson(release: Release, hide?: (text: string) => string): Pick<Json.Release, 'Error' | 'Cause'> {
  const cause = findReleaseCause(release)
  if (cause === undefined) return release.error === '' ? {} : { Error: release.error }
  if (hide === undefined) return { Error: formatPublicCause(cause), Cause: toCauseJson(toPublicCause(cause)) }
  const hidden = mapQuotes(cause, hide)
  return {
    Error: isDeepStrictEqual(hidden, cause) ? release.error : formatReleaseCause(hidden),
    Cause: toCauseJson(hidden),
  }
}

function withoutValues({ Fields, ...change }: Json.ReleaseChange): Json.ReleaseChange {
  const hide = (field: Json.ReleaseFieldChange): Json.ReleaseFieldChange =>
    PUBLIC_FIELD.test(field.Field)
      ? field
      : {
          Field: field.Field,
          ...(field.Before !== undefined && { Before: '(hidden)' }),
          ...(field.After !== undefined && { After: '(hidden)' }),
        }
  return { ...change, ...(Fields && { Fields: Fields.map(hide) }) }
}

/** Converts a release's content to JSON. Networks appear by name, because their ids may no longer exist. */
export function toContentJson(content: ReleaseContent): Json.ReleaseContent {
  const { sources, services, networks, inputsJson } = content
  const VariableUsage = readRecord(content)?.Sources.Usage
  const Specs = services.flatMap(({ spec }): Json.ReleaseContent['Specs'] => {
    if (spec?.task === undefined) return []
    const named = spec.task.networks.map((each) => ({
      ...each,
      target: nameOf({ spec: networks[each.target] }) || each.target,
    }))
    return [SERVICE.write({ ...spec, task: { ...spec.task, networks: named } }) as Record<string, unknown>]
  })
  const Inputs = JSON.parse(inputsJson || '{}') as Json.ReleaseInputs
  const project = content.projectJson && (JSON.parse(content.projectJson) as Json.ReleaseProject)
  return {
    ...(project && { Project: { Folder: project.Folder, Marks: project.Marks } }),
    Sources: sources.map(({ name, text, path }) => ({
      Name: name,
      Text: text,
      ...(path !== undefined && { Path: path }),
    })),
    Specs,
    Inputs,
    ...(VariableUsage && { VariableUsage }),
  }
}

/**
 * Decides the variables of a rollback. By default it keeps their current values, so that it brings back no leaked key
 * and no old password.
 */
import type { Release, ReleaseService, ServiceSpec } from '../../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../../shared/access/index.ts'
import { type VariableFile, type VariableSources } from '../../../../../shared/api-types/stack-variables.ts'
import { containerOf } from '../../../../service-state.ts'
import { isSameTask } from '../../../../task-rules/same-spec.ts'
import type { Draft } from '../draft.ts'
import { contentOf, findService } from '../../model/records.ts'
import { runsOnce, withContainer } from '../../model/specs.ts'
import { listServices } from '../../../../stack-index.ts'
import { VariableChange } from './change.ts'
import { listCurrent, NO_PAYLOADS, planPayloads, withKeptFiles, withPayloads, type NewPayloads } from './payloads.ts'
import { findRunningContent, hashValue, readRecord, type VariableRecord } from '../../model/variable-record.ts'
import { findSettingsChange } from './settings.ts'
import { planOldValues } from './undo.ts'

type Entry = ReleaseService & { readonly spec: ServiceSpec }

interface Kept {
  readonly entries: readonly Entry[]
  readonly payloads: NewPayloads
}

/**
 * Returns the services of an earlier release, with the values that their environments, commands, secrets and configs
 * get in a rollback.
 * @param oldVariables first returns the stack's variables to the values of that release
 * @throws invalid-argument `compose-file`, `release-too-large`; the errors of `planOldValues`
 */
export function planRollbackValues(
  draft: Draft,
  target: Release,
  entries: readonly Entry[],
  oldVariables: boolean,
): Kept {
  const { view, stack } = draft.writer
  const record = readRecord(contentOf(view, target))
  if (record === undefined) {
    warnOfOldValues(draft, target, entries)
    return { entries, payloads: NO_PAYLOADS }
  }
  if (oldVariables) planOldValues(draft, record)
  const running = readRecord(findRunningContent(view, stack)) ?? record
  const change = oldVariables
    ? new VariableChange(draft, record, record.Sources)
    : new VariableChange(draft, { ...record, Local: running.Local }, withRunningValues(record, running.Sources))
  const specs = entries.map(({ spec }) => spec).filter((spec) => !runsOnce(spec))
  // A secret in use is current, also if it now has another source. A renamed one would return with its old value.
  const payloads = new Map(
    [...planPayloads(draft, record, change, specs)].filter(
      ([id, { kind }]) => oldVariables || kind === 'config' || [...view.servicesUsing(kind, id)].length === 0,
    ),
  )
  const current = listCurrent(draft, payloads)
  const withValues = (spec: ServiceSpec): ServiceSpec =>
    withKeptFiles(draft, current, withPayloads(change.withEnvironment(spec), payloads))
  const kept = entries.map((entry) => (runsOnce(entry.spec) ? entry : { ...entry, spec: withValues(entry.spec) }))
  draft.variables = withRollback(draft, target, change.finish())
  if (!oldVariables) warnOfKeptValues(draft, target, [...change.changed, ...[...payloads.values()].map(nameOf)])
  return { entries: kept, payloads }
}

function warnOfKeptValues(draft: Draft, { number }: Release, names: readonly string[]): void {
  if (names.length === 0) return
  draft.report({ kind: 'kept-variables', release: number, names })
  if (draft.restored.length > 0) draft.report({ kind: 'restored-password' })
}

/**
 * Adds the values and jobs that the rollback undoes to the record. The next `stack env apply` then cannot bring back a
 * bad image or its migration without asking.
 */
function withRollback(draft: Draft, target: Release, record: VariableRecord): VariableRecord {
  const { view, stack } = draft.writer
  const { names = [], after } = findSettingsChange(view, stack, record) ?? {}
  if (names.length > 0) draft.report({ kind: 'returning-settings', stack, release: target.number, names })
  const earlier = new Map(contentOf(view, target).services.map(({ name, spec }) => [name, spec]))
  const codeOf = (spec: ServiceSpec | undefined) => spec && withContainer(spec, { env: [], secrets: [] }).task
  const newerJobs = listServices(view, stack)
    .filter((job) => runsOnce(job.spec) && !isSameTask(codeOf(job.spec), codeOf(earlier.get(nameOf(job)))))
    .map(nameOf)
  return {
    ...record,
    newerJobs: [...new Set([...(record.newerJobs ?? []), ...newerJobs])],
    undone: Object.fromEntries(names.map((name) => [name, hashValue(after?.get(name) ?? '')])),
  }
}

const toFilesByName = ({ EnvFiles }: VariableSources) => new Map(EnvFiles.map((file) => [file.Name, file]))
const isTracked = ({ State }: VariableFile): boolean => State === 'tracked'

/**
 * Merges the running release's shell and local-file values into the sources of the earlier release.
 *
 * Three kinds of values roll back with the code instead: files tracked in git, variables that the running release does
 * not use, and shell variables that name an image.
 */
function withRunningValues({ Sources: earlier, InImages }: VariableRecord, running: VariableSources): VariableSources {
  const known = new Set(running.Usage.Mentioned)
  const EnvFiles = mergeFiles(earlier, running)
  const runningNames = new Map(Object.entries(running.Usage.EnvFiles))
  const names = Object.entries(earlier.Usage.EnvFiles).map(
    ([file, own]) => [file, [...new Set([...own, ...(runningNames.get(file) ?? [])])]] as const,
  )
  const Defaults = withoutHiddenLines([
    ...running.Defaults.filter((file) => !isTracked(file)),
    ...earlier.Defaults.map((file) =>
      isTracked(file) ? file : { ...file, Lines: file.Lines.filter(({ Name }) => !known.has(Name)) },
    ),
    ...running.Defaults.filter(isTracked),
  ])
  const ofImages = new Set(InImages)
  const returning = Object.entries(earlier.Shell).filter(([name]) => !known.has(name) || ofImages.has(name))
  return {
    ...earlier,
    // A value that the running release gives to one service must not leak into another service's env file.
    Usage: {
      Mentioned: [...new Set([...earlier.Usage.Mentioned, ...known])],
      EnvFiles: Object.fromEntries(names),
      Ambiguous: [...new Set([...(earlier.Usage.Ambiguous ?? []), ...(running.Usage.Ambiguous ?? [])])],
      Inherited: { ...earlier.Usage.Inherited, ...running.Usage.Inherited },
    },
    Shell: { ...running.Shell, ...Object.fromEntries(returning) },
    Defaults,
    EnvFiles,
  }
}

/**
 * Updates the earlier env files with the running release's local values. Lines that were dropped since are kept,
 * because the earlier code may need them. If exactly one local file is gone and one is new, this counts as a rename.
 */
function mergeFiles(earlier: VariableSources, running: VariableSources): readonly VariableFile[] {
  const earlierFiles = toFilesByName(earlier)
  const runningFiles = toFilesByName(running)
  const gone = [...earlierFiles.values()].filter((file) => !runningFiles.has(file.Name) && !isTracked(file))
  const added = [...runningFiles.values()].filter((file) => !earlierFiles.has(file.Name) && !isTracked(file))
  const successor = gone.length === 1 && added.length === 1 ? added[0] : undefined
  return [...earlierFiles.values()].map((file) => {
    const current = runningFiles.get(file.Name)
    if (isTracked(file) && isTracked(current ?? file)) return file
    const lines = new Map((current ?? successor)?.Lines.map((line) => [line.Name, line]))
    if (current === undefined) return { ...file, Lines: file.Lines.map((line) => lines.get(line.Name) ?? line) }
    return { ...current, Lines: [...current.Lines, ...file.Lines.filter(({ Name }) => !lines.has(Name))] }
  })
}

/** Drops the lines that a preceding file overrides. Otherwise the list would grow with each rollback. */
function withoutHiddenLines(files: readonly VariableFile[]): readonly VariableFile[] {
  const seen = new Set<string>()
  return files.flatMap((file) => {
    const Lines = file.Lines.filter(({ Name }) => !seen.has(Name))
    for (const { Name } of Lines) seen.add(Name)
    return Lines.length > 0 ? { ...file, Lines } : []
  })
}

function warnOfOldValues(draft: Draft, target: Release, entries: readonly Entry[]): void {
  const { view, stack } = draft.writer
  const returning = entries.flatMap(({ name, spec }) => {
    const current = new Set(containerOf(findService(view, stack, name)?.spec)?.env)
    return (containerOf(spec)?.env ?? []).filter((entry) => !current.has(entry))
  })
  const names = [...new Set(returning.map((entry) => entry.replace(/=.*/s, '')))]
  if (names.length > 0) draft.report({ kind: 'returning-variables', release: target.number, names })
}

/**
 * Keeps the current values of the variables in a rollback, so that it brings back no leaked key and no old password.
 */
import type { Release, ReleaseService, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/access/index.ts'
import {
  formatNames,
  listUnused,
  type VariableFile,
  type VariableSources,
} from '../../../../shared/api-types/stack-variables.ts'
import { containerOf } from '../../../service-state.ts'
import { isSameTask } from '../../../task-rules/same-spec.ts'
import type { Draft } from '../draft.ts'
import { contentOf, findService } from '../records.ts'
import { runsOnce, withContainer } from '../specs.ts'
import { listServices } from '../../../stack-index.ts'
import { VariableChange } from './change.ts'
import { NO_PAYLOADS, planPayloads, withPayloads, type NewPayloads } from './payloads.ts'
import { findRunningContent, hashValue, readRecord, readStored, type VariableRecord } from './record.ts'
import { findSettingsChange } from './settings.ts'

type Entry = ReleaseService & { readonly spec: ServiceSpec }

interface Kept {
  readonly entries: readonly Entry[]
  readonly secrets: NewPayloads
}

/**
 * Returns the services of an earlier release with the current values in their environments and commands.
 * @throws invalid-argument `compose-file`, `release-too-large`
 */
export function keepVariables(draft: Draft, target: Release, entries: readonly Entry[]): Kept {
  const { view, stack } = draft.writer
  const record = readRecord(contentOf(view, target))
  if (record === undefined) {
    warnOfOldValues(draft, target, entries)
    return { entries, secrets: NO_PAYLOADS }
  }
  const change = createChange(draft, record, readRecord(findRunningContent(view, stack)) ?? record)
  const secrets = planSecrets(draft, record, change, entries)
  const kept = entries.map((entry) =>
    runsOnce(entry.spec) ? entry : { ...entry, spec: withPayloads(change.withEnvironment(entry.spec), secrets) },
  )
  draft.variables = withRollback(draft, target, change.finish())
  if (change.changed.size > 0) {
    const names = formatNames([...change.changed].sort())
    draft.warnings.push(
      `these keep their current values: ${names}; --old-variables gives them those of release ${target.number}`,
    )
    if (draft.restored.length > 0) draft.warnings.push('a restored database has the password that it had at that time')
  }
  return { entries: kept, secrets }
}

/**
 * Returns the services with their old values, for `--old-variables`. The stack's stored variables do not change.
 * @throws invalid-argument `compose-file`, `release-too-large`
 */
export function restoreVariables(draft: Draft, target: Release, entries: readonly Entry[]): Kept {
  const { view, stack } = draft.writer
  const stored = readStored(view, stack)
  const record = readRecord(contentOf(view, target))
  draft.variables = record && withRollback(draft, target, record)
  const { Stack = {}, Usage } = draft.variables?.Sources ?? {}
  const changed = Object.keys({ ...Stack, ...stored }).filter((key) => Stack[key] !== stored[key])
  const used = Usage ? [...new Set(changed).difference(new Set(listUnused(Usage, changed)))] : []
  if (used.length > 0)
    draft.warnings.push(
      `the next deployment brings the newer values of ${formatNames(used)} back, unless you change them with "essaim stack env set ${stack} NAME=value"`,
    )
  return { entries, secrets: NO_PAYLOADS }
}

/**
 * Adds the values and jobs that the rollback undoes to the record. The next `stack env apply` then cannot bring back a
 * bad image or its migration without asking.
 */
function withRollback({ writer, warnings }: Draft, target: Release, record: VariableRecord): VariableRecord {
  const { view, stack } = writer
  const { names = [], after } = findSettingsChange(view, stack, record) ?? {}
  if (names.length > 0)
    warnings.push(
      `images, ports, labels and other settings return to the earlier values of ${formatNames(names)}, but the stack keeps the newer ones; change them with "essaim stack env set ${stack} NAME=value"`,
    )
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

/**
 * Returns current content for the secrets that the rollback brings back into use. A secret that is still in use is
 * already current, but a secret that has since been renamed would return with its old value.
 */
function planSecrets(
  { writer, warnings }: Draft,
  record: VariableRecord,
  change: VariableChange,
  entries: readonly Entry[],
): NewPayloads {
  const outdated = [
    ...planPayloads(
      { writer },
      record,
      change,
      entries.map(({ spec }) => spec),
    ),
  ]
  for (const [, config] of outdated.filter(([, { kind }]) => kind === 'config'))
    warnings.push(
      `the config ${nameOf(config)} returns to earlier values of variables; "essaim stack env apply ${writer.stack}" gives it the current ones`,
    )
  return new Map(
    outdated.filter(([id, { kind }]) => kind === 'secret' && [...writer.view.servicesUsing(kind, id)].length === 0),
  )
}

function createChange(draft: Draft, record: VariableRecord, running: VariableRecord): VariableChange {
  const sources = withRunningValues(record, running.Sources)
  return new VariableChange(draft, { ...record, Local: running.Local }, sources)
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
      Reserved: running.Usage.Reserved ?? [],
      Mentioned: [...new Set([...earlier.Usage.Mentioned, ...known])],
      EnvFiles: Object.fromEntries(names),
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

function warnOfOldValues(
  { writer: { view, stack }, warnings }: Draft,
  target: Release,
  entries: readonly Entry[],
): void {
  const returning = entries.flatMap(({ name, spec }) => {
    const current = new Set(containerOf(findService(view, stack, name)?.spec)?.env)
    return (containerOf(spec)?.env ?? []).filter((entry) => !current.has(entry))
  })
  const names = [...new Set(returning.map((entry) => entry.replace(/=.*/s, '')))]
  if (names.length > 0)
    warnings.push(
      `release ${target.number} has no record of its variables, so these get their old values: ${formatNames(names)}`,
    )
}

/** Finds the values from users' machines with which a stack runs. See docs/design/variables.md. */
import { namesOf, toFileKey } from '../../../../shared/api-types/stack-variables.ts'
import type {
  KeptEnvFiles,
  RunningValues,
  VariableFile,
  VariableLine,
  VariableUsage,
} from '../../../../shared/api-types/stack-variables.ts'
import { listReferences } from '../../../../shared/compose/env-file.ts'
import { withIndirectNames } from '../../../../shared/compose/variables/references.ts'
import {
  hashValue,
  listDefaults,
  listReferencedNames,
  listTemplateLines,
  type FixedUses,
  type TemplateGroup,
  type VariableRecord,
} from './variable-record.ts'

const isLocal = ({ State }: VariableFile): boolean => State === 'local'

const listLines = (files: readonly VariableFile[]): readonly VariableLine[] => files.flatMap(({ Lines }) => Lines)

/** Adds the values that only omitted services use, such as those of an inactive profile. */
export function withOmittedValues(record: VariableRecord): VariableRecord {
  return (record.earlier ?? []).reduce(withValuesOfGroup, record)
}

function withValuesOfGroup(record: VariableRecord, group: TemplateGroup): VariableRecord {
  const { Usage, Shell, Defaults, EnvFiles } = record.Sources
  const filesOfGroup = new Set(group.Services.flatMap((service) => service.EnvFiles))
  const files = group.Sources.EnvFiles.filter(
    ({ Name }) => filesOfGroup.has(Name) && !Object.hasOwn(Usage.EnvFiles, Name),
  )
  const namesByFile = files.map(({ Name }) => [Name, namesOf(group.Sources.Usage.EnvFiles, Name)] as const)

  const mentioned = [...Usage.Mentioned, ...listLines(files).flatMap(listReferences)]
  // The newer release decides about each name that it uses, so a line that it has removed does not return.
  const decided = new Set([...listReferencedNames(record), ...listLines(Defaults).map(({ Name }) => Name)])
  const undecided = mentioned.filter((name) => !decided.has(name))
  const names = withIndirectNames(undecided, listLines(group.Sources.Defaults)).difference(decided)
  const defaults = group.Sources.Defaults.filter(isLocal).map((file) => ({
    ...file,
    Lines: file.Lines.filter(({ Name }) => names.has(Name)),
  }))
  const ofShell = Object.entries(group.Sources.Shell).filter(([name]) => names.has(name))
  return {
    ...record,
    Local: { ...hashLines([...defaults, ...files.filter(isLocal)]), ...record.Local },
    Sources: {
      ...record.Sources,
      Usage: { ...Usage, EnvFiles: { ...Usage.EnvFiles, ...Object.fromEntries(namesByFile) } },
      Shell: { ...Object.fromEntries(ofShell), ...Shell },
      Defaults: [...Defaults, ...defaults],
      EnvFiles: [...EnvFiles, ...files],
    },
  }
}

function hashLines(files: readonly VariableFile[]): VariableRecord['Local'] {
  const hashes = new Map<string, string>()
  for (const { Name: file, Lines } of files) {
    for (const { Name, Template } of Lines) {
      if (Template !== undefined) hashes.set(toFileKey(file, Name), hashValue(Template))
    }
  }
  return Object.fromEntries(hashes)
}

/** Returns what a client needs in order to deploy without the untracked env files, or without any. */
export function describeKeptValues(record: VariableRecord): {
  readonly VariableUsage: VariableUsage
  readonly KeptEnvFiles: KeptEnvFiles
  readonly RunningValues: RunningValues
} {
  const { Usage } = withOmittedValues(record).Sources
  return {
    VariableUsage: Usage,
    KeptEnvFiles: selectFiles(record, isLocal),
    RunningValues: describeRunningValues(record),
  }
}

function selectFiles(record: VariableRecord, isWanted: (file: VariableFile) => boolean): KeptEnvFiles {
  const whole = withOmittedValues(record)
  const defaults = listDefaults(whole).filter(isWanted)
  // Each use of a file has recorded only the lines that it needs. An omitted service's `env_file` may be outdated.
  const partsByName = Map.groupBy([...record.Sources.EnvFiles.filter(isWanted), ...defaults], ({ Name }) => Name)
  const states = new Map(defaults.map(({ Name, State }) => [Name, State]))
  const Defaults = [...states].map(([Name, State]): VariableFile => {
    return { Name, State, Lines: joinLines(partsByName.get(Name) ?? []) }
  })
  return { Defaults, EnvFiles: whole.Sources.EnvFiles.filter(isWanted) }
}

/** Returns what a client needs in order to deploy without the project's directory, and without the shell. */
function describeRunningValues(record: VariableRecord): RunningValues {
  const { Sources, Settings, Inactive = [] } = withOmittedValues(record)
  const { Defaults, EnvFiles } = selectFiles(record, ({ State }) => State !== 'missing')
  const hashed = listHashedUses(record, listLines(Defaults))
  const readable = listReadableNames(record)
  const shown = Object.entries(Sources.Shell).filter(([name]) => readable.has(name))
  const Shell = { ...Object.fromEntries(shown), ...Settings?.Sources.Shell }
  const names = new Set([...Object.keys(Sources.Shell), ...hashed.map(({ Name }) => Name)])
  const withheld = names.difference(new Set(Object.keys(Shell)))
  // A line that the shell has overridden must not take the place of the withheld value.
  const effective = Defaults.map((file) => ({ ...file, Lines: file.Lines.filter(({ Name }) => !withheld.has(Name)) }))
  return { Files: { Defaults: effective, EnvFiles }, Shell, Withheld: [...withheld], Inactive }
}

/** Returns the uses whose values come neither from the stack nor from these lines, and that no setting has recorded. */
function listHashedUses({ Fixed, Settings }: VariableRecord, lines: readonly VariableLine[]): FixedUses {
  const templates = new Map(lines.map(({ Name, Template = '' }) => [Name, Template]))
  const known = Fixed.filter(({ Name, IsStored, Value }) => {
    const template = templates.get(Name)
    const isOfLine = template !== undefined && (template.includes('$') || hashValue(template) === Value)
    return Value === undefined || IsStored || isOfLine
  })
  const knownNames = new Set([...known.map(({ Name }) => Name), ...(Settings?.Names ?? [])])
  return Fixed.filter(({ Name }) => !knownNames.has(Name))
}

/** Returns the variables in services and configs, which a deployer can inspect anyway. */
function listReadableNames(record: VariableRecord): ReadonlySet<string> {
  const groups = [record, ...(record.earlier ?? [])]
  const lines = groups.flatMap((group) =>
    listTemplateLines({ ...group, Payloads: group.Payloads.filter(({ Kind }) => Kind === 'config') }),
  )
  return withIndirectNames(lines.flatMap(listReferences), listLines(groups.flatMap(({ Sources }) => Sources.Defaults)))
}

/** Takes the lines for each variable from the first part that has any. */
function joinLines(parts: readonly VariableFile[]): readonly VariableLine[] {
  return parts.map(({ Lines }) => Lines).reduce(withMissingLines, [])
}

/**
 * Adds the lines of the variables that `joined` lacks. Each stays ahead of the lines that follow it in its part,
 * because a reference sees only the lines above it.
 */
function withMissingLines(joined: readonly VariableLine[], part: readonly VariableLine[]): readonly VariableLine[] {
  const unmatched = Map.groupBy(joined, ({ Name }) => Name)
  const missingAbove = new Map<VariableLine, readonly VariableLine[]>()
  let missing: VariableLine[] = []
  for (const line of part) {
    if (!unmatched.has(line.Name)) missing.push(line)
    const match = unmatched.get(line.Name)?.shift()
    if (match === undefined) continue
    missingAbove.set(match, missing)
    missing = []
  }
  return [...joined.flatMap((line) => [...(missingAbove.get(line) ?? []), line]), ...missing]
}

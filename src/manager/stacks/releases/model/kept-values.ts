/** Finds the values from users' machines with which a stack runs. See docs/design/variables.md. */
import { namesOf, toFileKey } from '../../../../shared/api-types/stack-variables.ts'
import type {
  KeptEnvFiles,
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

/** Returns what a client needs in order to deploy without the untracked env files. */
export function describeKeptValues(record: VariableRecord): {
  readonly VariableUsage: VariableUsage
  readonly KeptEnvFiles: KeptEnvFiles
} {
  const whole = withOmittedValues(record)
  const defaults = listDefaults(whole).filter(isLocal)
  // Each use of a file has recorded only the lines that it needs. An omitted service's `env_file` may be outdated.
  const partsByName = Map.groupBy([...record.Sources.EnvFiles.filter(isLocal), ...defaults], ({ Name }) => Name)
  const names = new Set(defaults.map(({ Name }) => Name))
  const Defaults = [...names].map((Name): VariableFile => {
    return { Name, State: 'local', Lines: joinLines(partsByName.get(Name) ?? []) }
  })
  const EnvFiles = whole.Sources.EnvFiles.filter(isLocal)
  return { VariableUsage: whole.Sources.Usage, KeptEnvFiles: { Defaults, EnvFiles } }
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

/**
 * Finds the parts of a service that the cluster can give new values. A template counts only if it gives exactly the
 * value in the spec. So no rule of the conversion has to be repeated here.
 */
import type { ServiceTemplates, VariableLine } from '../../api-types/stack-variables.ts'
import type { ServiceSpec } from '../../api-types/swarm.ts'
import { EssaimError } from '../../base/errors.ts'
import { listReferences } from '../env-file.ts'
import { listNames, type Path } from '../interpolate.ts'
import { listed } from '../merge.ts'
import type { TemplatedService } from '../schema.ts'
import { containerOf } from '../specs.ts'
import { isSame } from '../values.ts'
import { formatEntry, type Expander } from './expand.ts'

export interface TemplateSearch {
  /** The service in the file, with its variables as they were written. */
  readonly written: TemplatedService
  readonly spec: ServiceSpec
  readonly envFiles: readonly string[]
  readonly expander: Expander
  /** Gets the variables of a key of the service for which there is no template. */
  readonly onFixed: (key: Path, names: readonly string[]) => void
}

/** Returns undefined for an invalid text. A text is so if it was divided at a `=` within `${…}`. */
export function unlessInvalid<T>(expand: () => T): T | undefined {
  try {
    return expand()
  } catch (error) {
    if (error instanceof EssaimError) return undefined
    throw error
  }
}

export function findTemplates(search: TemplateSearch): ServiceTemplates {
  const { written, spec, envFiles } = search
  return {
    Name: spec.Name ?? '',
    EnvFiles: envFiles,
    ...findEnvironment(search),
    Commands: [
      ...findCommand(search, 'entrypoint', written.entrypoint, ['Command']),
      // With an empty entrypoint, the command takes its place.
      ...findCommand(search, 'command', written.command, ['Args', 'Command']),
      ...findCommand(search, 'healthcheck', written.healthcheck?.test, ['Test']),
    ],
  }
}

function findEnvironment(search: TemplateSearch): Pick<ServiceTemplates, 'Environment' | 'Literals'> {
  const { written, spec, expander, onFixed } = search
  const entries = new Set(listed(containerOf(spec).Env))
  const Environment: VariableLine[] = []
  const Literals: string[] = []
  for (const [Name, Template] of Object.entries(written.environment ?? {})) {
    const line = Template === null ? { Name } : { Name, Template }
    const names = listReferences(line)
    const entry = unlessInvalid(() => formatEntry(Name, expander.expandLine(line) ?? null))
    if (names.length > 0 && entries.has(entry)) {
      Environment.push(line)
      continue
    }
    Literals.push(Name)
    onFixed(['environment'], [...listNames(Name), ...names])
  }
  return { Environment, Literals }
}

function findCommand(
  { spec, expander, onFixed }: TemplateSearch,
  key: string,
  written: TemplatedService['command'],
  fields: readonly ServiceTemplates['Commands'][number]['Field'][],
): ServiceTemplates['Commands'] {
  const Words = typeof written === 'string' ? [written] : (written ?? [])
  const names = Words.flatMap(listNames)
  if (names.length === 0) return []
  const { Command, Args, Healthcheck } = containerOf(spec)
  const actual = { Command, Args, Test: Healthcheck?.Test }
  const found = fields
    .map((Field) => ({ Field, Words, IsLine: typeof written === 'string' }))
    .find((command) =>
      isSame(
        unlessInvalid(() => expander.expandCommand(command)),
        actual[command.Field] ?? null,
      ),
    )
  if (found !== undefined) return [found]
  onFixed([key], names)
  return []
}

/** Returns the templates of a service's environment and commands. Their variables keep their values in a rollback. */
export function listEnvironmentLines({ Environment, Commands }: ServiceTemplates): readonly VariableLine[] {
  return [
    ...Environment,
    ...Commands.flatMap(({ Field, Words }) => Words.map((Template) => ({ Name: Field, Template }))),
  ]
}

/** The variables for a stack's Compose files. */
import * as z from 'zod/mini'
import { FLAG, TEXT, TEXT_MAP, TEXTS, type Infer, type RouteTable } from './declaration.ts'

export const StackVariablesBody = z.object({
  /** By their keys: `NAME`, or `FILE:NAME` for a variable that only this env file gets. */
  Variables: TEXT_MAP,
  /** Set if others than admins may have written the values. */
  Delegated: z.optional(FLAG),
})
export type StackVariablesBody = Infer<typeof StackVariablesBody>

/** Other variables stay as they are. */
export const StackVariablesUpdate = z.strictObject({
  Set: z.optional(TEXT_MAP),
  Remove: z.optional(TEXTS),
})
export type StackVariablesUpdate = Infer<typeof StackVariablesUpdate>

/** Says which of a stack's variables a project takes. It has no values. */
export const VariableUsage = z.object({
  /** The names that the project refers to, as in `${NAME}`. */
  Mentioned: TEXTS,
  /** For each env file of a service: the names in it that the stack's variables replace. */
  EnvFiles: z.record(TEXT, TEXTS),
  /** The names that the files of different services list with different values. Such a file needs its own variable. */
  Ambiguous: z.optional(TEXTS),
  /** By env file: the further names that version 0.3 has given it. That version omits the field. */
  Inherited: z.optional(z.record(TEXT, TEXTS)),
})
export type VariableUsage = Infer<typeof VariableUsage>

/** An entry of an env file, or of `environment`. */
export const VariableLine = z.object({
  Name: TEXT,
  /** Its value before `${NAME}` is replaced. Without one, it has the value of the variable of its name. */
  Template: z.optional(TEXT),
})
export type VariableLine = Infer<typeof VariableLine>

export const VariableFile = z.object({
  /** The path from the project's directory. */
  Name: TEXT,
  /** A `local` file is not in git, so each colleague may have another one. */
  State: z.enum(['tracked', 'local', 'missing']),
  /** Only those that the release uses. */
  Lines: z.array(VariableLine),
})
export type VariableFile = Infer<typeof VariableFile>

/** The lines of untracked env files that the running release uses. They stand in for a file that a client lacks. */
export const KeptEnvFiles = z.object({
  /** The files for `${NAME}`. */
  Defaults: z.array(VariableFile),
  /** The files of `env_file`. */
  EnvFiles: z.array(VariableFile),
})
export type KeptEnvFiles = Infer<typeof KeptEnvFiles>

/** What a client without the project's directory and shell needs to repeat the running release. */
export const RunningValues = z.object({
  /** Includes the files that git tracks. */
  Files: KeptEnvFiles,
  /** The values from the shell that services and configs show anyway. */
  Shell: TEXT_MAP,
  /** The other variables that had a value. It is the content of a secret, or the cluster has only its hash. */
  Withheld: TEXTS,
  /** The services whose profiles were inactive. */
  Inactive: TEXTS,
})
export type RunningValues = Infer<typeof RunningValues>

/** The places from which the templates of a release get their values. */
export const VariableSources = z.object({
  Usage: VariableUsage,
  Stack: TEXT_MAP,
  Shell: TEXT_MAP,
  /** The files for `${NAME}`: `.env`, and those of `include`. The first one that has a name counts. */
  Defaults: z.array(VariableFile),
  EnvFiles: z.array(VariableFile),
})
export type VariableSources = Infer<typeof VariableSources>

/**
 * The environment and the commands of a service, as they were written. A command is a list of words, or a line to
 * split.
 */
export const ServiceTemplates = z.object({
  Name: TEXT,
  EnvFiles: TEXTS,
  Environment: z.array(VariableLine),
  /** The names in `environment` whose values are fixed. No env file replaces them. */
  Literals: TEXTS,
  Commands: z.array(z.object({ Field: z.enum(['Command', 'Args', 'Test']), Words: TEXTS, IsLine: FLAG })),
})
export type ServiceTemplates = Infer<typeof ServiceTemplates>

/** The Compose files and label files of a release. */
export const RecordedProject = z.object({
  /** The absolute path of the project's directory on the machine that has read it. */
  Folder: TEXT,
  /** The Compose files to merge, in their order. */
  Named: TEXTS,
  /** The text of each file, by its path from `Folder`. `-` is standard input. */
  Files: TEXT_MAP,
})
export type RecordedProject = Infer<typeof RecordedProject>

/** The variables in settings: in any key but environments, commands, builds, and the content of secrets and configs. */
export const RecordedSettings = z.object({
  Project: RecordedProject,
  Names: TEXTS,
  /** Those of `Names` that are used without a default. */
  Required: TEXTS,
  Sources: VariableSources,
})
export type RecordedSettings = Infer<typeof RecordedSettings>

/** A client converts the project with both sets of values, and sends the changed services with `ApplyVariables`. */
export const PendingSettings = z.object({
  Project: RecordedProject,
  /** The variables in settings. One that `Before` or `After` lacks is not set. */
  Names: TEXTS,
  Before: TEXT_MAP,
  After: TEXT_MAP,
  /** For the request's `SettingsDigest`. */
  Digest: TEXT,
})
export type PendingSettings = Infer<typeof PendingSettings>

/** How a release was made from variables. See docs/design/variables.md. */
export const ReleaseVariables = z.object({
  Sources: VariableSources,
  Services: z.array(ServiceTemplates),
  /** The secrets and configs whose content has variables. */
  Payloads: z.array(z.object({ Kind: z.enum(['secret', 'config']), Name: TEXT, Content: VariableLine })),
  Settings: z.optional(RecordedSettings),
  /** The names that are part of an `image`. */
  InImages: TEXTS,
  /** The services whose profiles are inactive. Those that are deployed keep their recorded variables. */
  Inactive: z.optional(TEXTS),
  /** The uses that only a deployment can change, such as in a build. The cluster keeps only a hash of `Value`. */
  Fixed: z.array(z.object({ Name: TEXT, Place: TEXT, IsStored: FLAG, Value: z.optional(TEXT) })),
  /** The used lines of local files, by `FILE:NAME`. The cluster keeps only hashes. */
  Local: TEXT_MAP,
  /** The mentioned names that have a value which is not empty. */
  Filled: TEXTS,
  /** The names that are used without a default and become empty, although the stack does not say so. */
  Empty: TEXTS,
})
export type ReleaseVariables = Infer<typeof ReleaseVariables>

export const STACK_VARIABLE_ROUTES = {
  /** Returns the variables of a stack, with their values. */
  'GET /stacks/{name}/variables': { role: 'deployer', reply: StackVariablesBody },
  /** Returns `Settings` if the stack's variables have new values for settings such as images and ports. */
  'GET /stacks/{name}/pending/variables': {
    role: 'deployer',
    reply: z.object({ Settings: z.optional(PendingSettings) }),
  },
  /** Sets and removes variables of a stack. */
  'POST /stacks/{name}/variables': { role: 'deployer', body: StackVariablesUpdate, status: 204 },
} satisfies RouteTable

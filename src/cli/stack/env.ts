/** The commands `essaim stack env …`, for the variables that the cluster keeps with a stack. */
import { posix } from 'node:path'
import type { ApplyRequest } from '../../shared/api-types/releases.ts'
import type { StackVariablesBody, StackVariablesUpdate } from '../../shared/api-types/stack-variables.ts'
import { findKey, parseKey, toFileKey } from '../../shared/api-types/stack-variables.ts'
import { PREVIEW_HOST, PREVIEW_VARIABLES, stackOfVariables } from '../../shared/api-types/git.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { parseEnvFile } from '../../shared/compose/env-file.ts'
import { readText } from '../../shared/compose/files.ts'
import { listUnusedEffects } from '../../shared/compose/variables/unused.ts'
import { describeEffect } from '../../shared/risks/index.ts'
import { valueOf } from '../../shared/compose/interpolate.ts'
import { toChoiceFlags } from '../../shared/releases/choices.ts'
import type { Cli, CommandSpec, GroupSpec, OptionValues } from '../command.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { toLines } from '../output/releases.ts'
import { toOutputText } from '../output/terminal-text.ts'
import { readTextInput } from '../text-files.ts'
import { currentDirectory } from './directory.ts'
import { redeployPreviews } from './git.ts'
import { addToResult, warn, withJsonResult } from '../json-result.ts'
import { CONFIRM, readConsents, SKIP_CHECK, stackParams } from './options.ts'
import { IMAGE_OPTIONS, release, showPlan, START_OPTIONS } from './release-commands.ts'
import { readStackVariables } from './variables.ts'

type Variables = StackVariablesBody['Variables']

/** @param id the stack, or the id of its previews' variables */
async function update(cli: Cli, id: string, body: StackVariablesUpdate, options: OptionValues): Promise<number> {
  await cli.client().call('POST /stacks/{name}/variables', { params: { name: id }, body })
  const keys = Object.keys(body.Set ?? {})
  const changed = [...keys, ...(body.Remove ?? [])]
  addToResult(cli, { Variables: changed })
  cli.stdout.write(toLines(changed))
  if (options['apply'] === true) {
    cli.stderr.write('The change is stored. Applying it now.\n')
    const stack = stackOfVariables(id)
    return await applyVariables({ ...cli, argv: toApplyCommand(cli, stack, options) }, stack, options)
  }
  // The change is made, so a failure of this request is no failure of the command.
  warn(cli, await describeNextStep(cli, id, keys).catch(() => []))
  return 0
}

/** Returns the command that a refusal prints. The user's own command contains values, which may be secret. */
function toApplyCommand({ argv }: Cli, stack: string, options: OptionValues): readonly string[] {
  const words = [...argv.slice(0, argv.indexOf('env', argv.indexOf('stack'))), 'env', 'apply', stack]
  words.push(...toChoiceFlags(readConsents(options)))
  if (options['format'] !== undefined) words.push('--format', 'json')
  if (options['withRegistryAuth'] === true) words.push('--with-registry-auth')
  if (options['resolveImage'] !== 'always') words.push('--resolve-image', String(options['resolveImage']))
  return words
}

async function describeNextStep(cli: Cli, id: string, keys: readonly string[]): Promise<readonly string[]> {
  const stack = stackOfVariables(id)
  const { Specs, VariableUsage } = await cli.client().call('GET /stacks/{name}', { params: stackParams(stack) })
  // The name may be misspelled.
  if (Specs.length === 0) return [`There is no stack ${stack} yet. The change takes effect with its first deployment.`]
  if (id !== stack)
    return [
      `The change takes effect with "essaim stack env apply --previews ${stack}", or the next commit of each preview.`,
    ]
  if (VariableUsage === undefined) return [`The change takes effect with the next deployment of ${stack}.`]
  const unused = listUnusedEffects(VariableUsage, keys, stack).map(describeEffect)
  if (unused.length > 0 && keys.length === 1) return unused
  return [...unused, `The change takes effect with "essaim stack env apply ${stack}", or the next deployment.`]
}

async function applyVariables(cli: Cli, stack: string, options: OptionValues): Promise<number> {
  if (options['previews'] === true) return redeployPreviews(cli, stack, options)
  const status = await release(cli, { stack, request: await toApplyRequest(cli, stack, options) }, options)
  if (status !== 0)
    cli.stderr.write(
      `The new values stay stored, also for the next deployment. "essaim stack rollback --old-variables ${stack}" undoes them.\n`,
    )
  return status
}

async function toApplyRequest(cli: Cli, stack: string, options: OptionValues): Promise<ApplyRequest> {
  const { Settings } = await cli.client().call('GET /stacks/{name}/pending/variables', { params: stackParams(stack) })
  if (Settings === undefined) return { ApplyVariables: true }
  // The parser of Compose files is large, and most variables do not need it.
  return (await import('./project.ts')).convertSettings(cli, stack, Settings, options)
}

/** Returns a function that gives the key for a name on the command line. It throws invalid-argument `bad-variable`. */
async function createKeyFinder(cli: Cli, id: string, options: OptionValues): Promise<(name: string) => string> {
  const file = options['for']
  if (typeof file === 'string') return (name) => toFileKey(posix.normalize(file.replaceAll('\\', '/')), name)
  const keys = Object.keys((await readStackVariables(cli, id)).Variables)
  return (name) => {
    const key = findKey(name, keys)
    const others = keys.filter((each) => each !== key && parseKey(each).name === name)
    const warnings = others.map((each) => `${each} keeps its own value; --for changes it`)
    warn(cli, warnings)
    return key
  }
}

async function readEnvFiles(cli: Cli, options: OptionValues): Promise<Variables> {
  const paths = (options['envFile'] as string[] | undefined) ?? []
  // Each preview replaces it by its own host.
  const ofPreviews = options['previews'] === true && { [PREVIEW_HOST]: `\${${PREVIEW_HOST}}` }
  const found: Record<string, string> = {}
  for (const path of paths) {
    const text = path === '-' ? await readTextInput(cli.stdin) : readText(currentDirectory(), path)
    // Treat warnings as errors. Otherwise a password could be stored with a part missing.
    const refuse = (problem: string): never => {
      throw invalidArgument('bad-variable', problem)
    }
    Object.assign(found, parseEnvFile(text, path, { ...found, ...cli.env, ...ofPreviews }, refuse))
  }
  return found
}

/** A name without a value takes its value from the environment, which keeps the value out of the shell's history. */
function parseAssignment(cli: Cli, text: string, index: number): readonly [string, string] {
  const [name = '', value = valueOf(cli.env, name)] = text.split(/=(.*)/s, 2)
  if (value !== undefined) return [name, value]
  throw invalidArgument('bad-variable', `variable ${index + 1} has no value; write NAME=value, or export NAME first`)
}

const PREVIEWS = { flags: '--previews', help: "Use the variables of the stack's previews, which get none of its own" }

const CHANGE_OPTIONS = [
  { flags: '--apply', help: 'Also give the change to the running services, as "stack env apply" does' },
  CONFIRM,
  {
    flags: '--for <file>',
    help: 'Only for the services with this env_file, named from the directory of the Compose file',
  },
  PREVIEWS,
  SKIP_CHECK,
  ...IMAGE_OPTIONS,
]

const chooseSet = (stack: string, options: OptionValues): string =>
  options['previews'] === true ? stack + PREVIEW_VARIABLES : stack

const set: CommandSpec = {
  name: 'set',
  arguments: '<stack> [variable...]',
  usage: 'STACK [NAME[=VALUE]...]',
  help: 'Set variables for the Compose files of a stack',
  options: [
    { flags: '--env-file <file>', list: true, help: 'Read variables from a file, or "-" for stdin' },
    ...CHANGE_OPTIONS,
  ],
  async run(cli, [stack = '', ...assignments], options) {
    const variables = {
      ...(await readEnvFiles(cli, options)),
      ...Object.fromEntries(assignments.map((text, index) => parseAssignment(cli, text, index))),
    }
    if (Object.keys(variables).length === 0)
      throw invalidArgument('bad-variable', 'no variables given; write "essaim stack env set STACK NAME=value"')
    const id = chooseSet(stack, options)
    const toKey = await createKeyFinder(cli, id, options)
    const entries = Object.entries(variables).map(([name, value]) => [toKey(name), value] as const)
    return await update(cli, id, { Set: Object.fromEntries(entries) }, options)
  },
}

const FIELDS: Fields<readonly [string, string]> = {
  Name: ['NAME', ([name]) => name],
  Value: ['VALUE', ([, value]) => value],
}

const ls: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  arguments: '<stack>',
  help: 'List the variables of a stack',
  options: [
    PREVIEWS,
    { flags: '--values', help: 'Also show the values' },
    {
      flags: '--format <string>',
      help: "Format output using a custom template ('json', 'TEMPLATE'); shows the values",
    },
  ],
  async run(cli, [stack = ''], options) {
    const { Variables } = await cli
      .client()
      .call('GET /stacks/{name}/variables', { params: { name: chooseSet(stack, options) } })
    const rows = Object.entries(Variables).sort(([a], [b]) => (a < b ? -1 : 1))
    const columns = options['values'] === true ? '{{.Name}}\t{{.Value}}' : '{{.Name}}'
    const text = renderListing(rows, { fields: FIELDS, columns, format: options['format'] as string | undefined })
    cli.stdout.write(toOutputText(cli.stdout, text))
    return 0
  },
}

const rm: CommandSpec = {
  name: 'rm',
  aliases: ['remove'],
  arguments: '<stack> <name...>',
  help: 'Remove variables of a stack',
  options: CHANGE_OPTIONS,
  async run(cli, [stack = '', ...names], options) {
    const id = chooseSet(stack, options)
    return update(cli, id, { Remove: names.map(await createKeyFinder(cli, id, options)) }, options)
  },
}

const apply: CommandSpec = {
  name: 'apply',
  arguments: '<stack>',
  help: "Give the running services the stack's current variables, and change nothing else",
  options: [
    ...START_OPTIONS,
    CONFIRM,
    { flags: '--dry-run', help: 'Only show what would change' },
    PREVIEWS,
    ...IMAGE_OPTIONS,
  ],
  async run(cli, [stack = ''], options) {
    const needsPlan = options['dryRun'] === true || options['timeout'] !== undefined
    if (needsPlan && options['previews'] === true)
      throw invalidArgument('flag', '--dry-run and --timeout cannot be combined with --previews')
    if (options['dryRun'] !== true) return applyVariables(cli, stack, options)
    await showPlan(cli, stack, { ...(await toApplyRequest(cli, stack, options)), Confirmed: readConsents(options) })
    return 0
  },
}

export const stackEnvCommands: GroupSpec = {
  name: 'env',
  help: 'Manage the variables of a stack (Essaim only)',
  commands: [withJsonResult(apply), ls, withJsonResult(rm), withJsonResult(set)],
}

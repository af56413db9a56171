/** The commands `essaim stack env …`, for the variables that the cluster keeps with a stack. */
import { buffer } from 'node:stream/consumers'
import type { StackVariablesBody, StackVariablesUpdate } from '../../shared/api-types/stack-variables.ts'
import { PREVIEW_VARIABLES, stackOfVariables } from '../../shared/api-types/git.ts'
import { EssaimError, failedPrecondition, invalidArgument } from '../../shared/base/errors.ts'
import { parseEnvFile } from '../../shared/compose/env-file.ts'
import { readText } from '../../shared/compose/files.ts'
import { valueOf } from '../../shared/compose/interpolate.ts'
import type { Cli, CommandSpec, GroupSpec, OptionValues } from '../command.ts'
import { confirmed } from '../confirm.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { toOutputText } from '../output/terminal-text.ts'
import { currentFolder } from './folder.ts'
import { stackParams } from './options.ts'

type Variables = StackVariablesBody['Variables']

/** An engine that does not know the route has no variables. Any other failure must stop a deployment. */
export async function readStackVariables(cli: Cli, stack: string): Promise<StackVariablesBody> {
  try {
    return await cli.client().call('GET /stacks/{name}/variables', { params: { name: stack } })
  } catch (error) {
    if (error instanceof EssaimError && ['not-found', 'not-implemented'].includes(error.class)) return { Variables: {} }
    throw error
  }
}

async function update(cli: Cli, stack: string, body: StackVariablesUpdate): Promise<number> {
  await cli.client().call('POST /stacks/{name}/variables', { params: { name: stack }, body })
  for (const name of [...Object.keys(body.Set ?? {}), ...(body.Remove ?? [])]) cli.stdout.write(`${name}\n`)
  // The name may be misspelled. The change is made, so a failure of this question is no failure of the command.
  const releases = await cli
    .client()
    .call('GET /stacks/{name}/releases', { params: stackParams(stackOfVariables(stack)) })
    .catch(() => undefined)
  if (releases?.length === 0) cli.stderr.write(`There is no stack ${stackOfVariables(stack)} yet.\n`)
  const next = stack === stackOfVariables(stack) ? `"essaim stack deploy ${stack}"` : 'commit of each preview'
  cli.stderr.write(`The change takes effect with the next ${next}.\n`)
  return 0
}

async function readEnvFiles(cli: Cli, paths: readonly string[]): Promise<Variables> {
  const found: Record<string, string> = {}
  for (const path of paths) {
    const text = path === '-' ? (await buffer(cli.stdin)).toString() : readText(currentFolder(), path)
    // What is stored would silently lack a part of a password.
    const refuse = (problem: string): never => {
      throw invalidArgument('bad-variable', problem)
    }
    Object.assign(found, parseEnvFile(text, path, { ...found, ...cli.env }, refuse))
  }
  return found
}

/** A name without a value takes that of the shell, which keeps it out of the shell's history. */
function parseAssignment(cli: Cli, text: string, index: number): readonly [string, string] {
  const [name = '', value = valueOf(cli.env, name)] = text.split(/=(.*)/s, 2)
  if (value !== undefined) return [name, value]
  throw invalidArgument('bad-variable', `variable ${index + 1} has no value; write NAME=value, or export NAME first`)
}

const PREVIEWS = { flags: '--previews', help: "Use the variables of the stack's previews, which get none of its own" }

const chooseSet = (stack: string, options: OptionValues): string =>
  options['previews'] === true ? stack + PREVIEW_VARIABLES : stack

const set: CommandSpec = {
  name: 'set',
  arguments: '<stack> [variable...]',
  usage: 'STACK [NAME[=VALUE]...]',
  help: 'Set variables for the Compose files of a stack',
  options: [{ flags: '--env-file <file>', list: true, help: 'Read variables from a file, or "-" for stdin' }, PREVIEWS],
  async run(cli, [stack = '', ...assignments], options) {
    const variables = {
      ...(await readEnvFiles(cli, (options['envFile'] as string[] | undefined) ?? [])),
      ...Object.fromEntries(assignments.map((text, index) => parseAssignment(cli, text, index))),
    }
    if (Object.keys(variables).length === 0)
      throw invalidArgument('bad-variable', 'no variables given; write "essaim stack env set STACK NAME=value"')
    return await update(cli, chooseSet(stack, options), { Set: variables })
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
  options: [PREVIEWS],
  run: (cli, [stack = '', ...names], options) => update(cli, chooseSet(stack, options), { Remove: names }),
}

/** It writes the values that it has shown. So a deployer cannot slip in another one while the user reads. */
const confirm: CommandSpec = {
  name: 'confirm',
  arguments: '<stack>',
  help: 'Review the variables that deployers have changed, so that your deployments may use them',
  options: [{ flags: '-y, --yes', help: 'Do not show the values, and do not ask' }],
  async run(cli, [stack = ''], options) {
    const { Variables, Unconfirmed = [] } = await cli
      .client()
      .call('GET /stacks/{name}/variables', { params: { name: stack } })
    if (Unconfirmed.length === 0) {
      cli.stderr.write(`Stack ${stack} has no variables to confirm.\n`)
      return 0
    }
    const changed = Object.entries(Variables).filter(([name]) => Unconfirmed.includes(name))
    const removed = Unconfirmed.filter((name) => !Object.hasOwn(Variables, name))
    if (options['yes'] !== true) {
      // In quotes, a value cannot pose as further lines.
      for (const [name, value] of changed)
        cli.stdout.write(toOutputText(cli.stdout, `${name}=${JSON.stringify(value)}\n`))
      for (const name of removed) cli.stdout.write(`${name} was removed\n`)
      if (!(await confirmed(cli, 'Use these variables with your rights?')))
        throw failedPrecondition(
          'unconfirmed',
          'Nothing was confirmed. "essaim stack env set" and "rm" replace a value',
        )
    }
    return await update(cli, stack, { Set: Object.fromEntries(changed), Remove: removed })
  },
}

export const stackEnvCommands: GroupSpec = {
  name: 'env',
  help: 'Manage the variables of a stack (Essaim only)',
  commands: [confirm, ls, rm, set],
}

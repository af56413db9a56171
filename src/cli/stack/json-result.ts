/** `--format json` of the commands that plan and start releases. docs/reference/causes.md describes the result. */
import type { Release, ReleasePlan } from '../../shared/api-types/releases.ts'
import { invalidArgument, messageOf, EssaimError } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, OptionSpec } from '../command.ts'

interface JsonResult {
  Plan?: ReleasePlan
  Release?: Release
  /** Set whenever the command fails. */
  Error?: { readonly Code: string; readonly Message: string }
}

/** The command fills in `result` as it goes, so that a failure still prints what is known. */
export interface ReleaseCli extends Cli {
  readonly result?: JsonResult
}

const FORMAT: OptionSpec = {
  flags: '--format <string>',
  choices: ['json'],
  help: 'Print the result as one JSON object, and the progress on standard error ("json"; Essaim only)',
}

export function addToResult({ result }: ReleaseCli, fields: JsonResult): void {
  if (result !== undefined) Object.assign(result, fields)
}

/** Adds the option to a command. Its exit status stays the same. */
export function withJsonResult(command: CommandSpec): CommandSpec {
  return {
    ...command,
    options: [...(command.options ?? []), FORMAT],
    async run(cli, operands, options) {
      const { format } = options
      if (format === undefined) return command.run(cli, operands, options)
      if (format !== 'json')
        throw invalidArgument('flag-value', `invalid argument "${String(format)}" for "--format" flag: use json`)
      const result: JsonResult = {}
      const redirected: ReleaseCli = { ...cli, stdout: cli.stderr, result }
      try {
        return await command.run(redirected, operands, options)
      } catch (error) {
        result.Error = { Code: toErrorCode(error), Message: messageOf(error) }
        throw error
      } finally {
        cli.stdout.write(`${JSON.stringify(result)}\n`)
      }
    },
  }
}

function toErrorCode(error: unknown): string {
  if (!(error instanceof EssaimError)) return 'other'
  return error.code === 'engine' ? String(error.facts['engineCode'] ?? '') || error.class : error.code
}

/**
 * Prints objects of any kind for the `inspect` commands, as JSON, with a template, or as text. Follows docker/cli,
 * cli/command/inspect.
 */
import { EssaimError, messageOf } from '../shared/base/errors.ts'
import { toOutputText } from './output/terminal-text.ts'
import type { ExitStatus, Cli } from './command.ts'
import { compileTemplate } from './output/template.ts'

export interface InspectOptions<T> {
  get(reference: string): Promise<T>
  readonly format?: string | undefined
  readonly pretty?: ((object: T) => string) | undefined
}

/** Prints the objects that exist, and an error for each missing one. Returns status 1 if any is missing. */
export async function inspectObjects<T>(
  cli: Cli,
  references: readonly string[],
  options: InspectOptions<T>,
): Promise<ExitStatus> {
  const objects: T[] = []
  const errors: string[] = []
  for (const reference of references) {
    try {
      objects.push(await options.get(reference))
    } catch (error) {
      if (!(error instanceof EssaimError) || error.class === 'unavailable') throw error
      errors.push(messageOf(error))
    }
  }
  render(objects, options, (text) => void cli.stdout.write(toOutputText(cli.stdout, text)))
  for (const error of errors) cli.stderr.write(`${error}\n`)
  return errors.length > 0 ? 1 : 0
}

function render<T>(objects: readonly T[], options: InspectOptions<T>, write: (text: string) => void): void {
  const { pretty, format } = options
  if (pretty !== undefined) {
    write(objects.map(pretty).join(''))
    return
  }
  if (format === undefined || format === '' || format === 'json') {
    write(format === 'json' ? `${JSON.stringify(objects)}\n` : `${JSON.stringify(objects, undefined, 4)}\n`)
    return
  }
  const template = compileTemplate(format, { strict: 'keys' })
  let text = ''
  try {
    for (const object of objects) text += `${template.execute(object)}\n`
    write(text)
  } catch (error) {
    // Print the output before the error, and end its line.
    write(`${text}\n`)
    throw error
  }
}

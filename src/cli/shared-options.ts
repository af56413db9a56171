/** The flags that many commands have. */
import type { OptionSpec } from './command.ts'

export const LIST_FORMAT: OptionSpec = {
  flags: '--format <string>',
  help: "Format output using a custom template ('table', 'table TEMPLATE', 'json', 'TEMPLATE')",
}

export const INSPECT_FORMAT: OptionSpec = {
  flags: '-f, --format <string>',
  help: 'Format output using a custom template',
}

export const NO_PROMPT: OptionSpec = { flags: '-f, --force', help: 'Do not prompt for confirmation' }

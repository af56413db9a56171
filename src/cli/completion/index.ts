/**
 * The command `essaim __complete WORDS... CURRENT`, which the shells' completion scripts call. Docker's scripts
 * understand the output format too.
 */
import type { OptionSpec, Cli } from '../command.ts'
import { loadGroups } from '../groups.ts'
import { listNames } from './names.ts'
import { planCompletion, type Candidate, type Completion } from './plan.ts'

/** Bits of the number in the last line: add no space after the word, and do not complete file names. */
const NO_SPACE = 2
const NO_FILES = 4

/**
 * Returns one candidate per line, followed by a tab and its help. The last line is `:` and a number with the bits
 * above.
 */
export async function complete(cli: Cli, globals: readonly OptionSpec[], words: readonly string[]): Promise<string> {
  const completion = planCompletion(await loadGroups([]), globals, words)
  const before = 'before' in completion ? (completion.before ?? '') : ''
  const found = (await listCandidates(completion, cli)).filter(({ word }) =>
    `${before}${word}`.startsWith(words.at(-1) ?? ''),
  )
  const lines = found.map(
    ({ word, help }) => `${before}${word}${help === '' ? '' : `\t${help.split('\n', 1)[0] ?? ''}`}`,
  )
  return [...lines, `:${String(bitsOf(completion))}`, ''].join('\n')
}

async function listCandidates(completion: Completion, cli: Cli): Promise<readonly Candidate[]> {
  if (completion.is === 'words') return completion.words
  if (completion.is === 'names') return (await listNames(completion.kind, cli)).map((word) => ({ word, help: '' }))
  return []
}

function bitsOf(completion: Completion): number {
  if (completion.is === 'files') return 0
  return completion.is === 'names' && completion.kind === 'copied' ? NO_SPACE : NO_FILES
}

/** Reads a change of a repository's settings on the leader, which gets it as text. */
import { invalidArgument } from '../base/errors.ts'
import { StackGitUpdate } from './routes/git.ts'
import { parseBody } from './routes/parse.ts'

/** @throws invalid-argument `bad-field`, which names the field and never its value */
export const parseUpdate = (json: string): StackGitUpdate => parseBody(StackGitUpdate, parseJson(json))

function parseJson(json: string): unknown {
  try {
    return JSON.parse(json)
  } catch {
    // The parser's message quotes the text, which may have a token.
    throw invalidArgument('bad-field', 'the body is not JSON')
  }
}

/** Reads a change of a repository's settings. The leader checks it, and so does the route, because an older leader does not. */
import * as z from 'zod/mini'
import type { StackGitUpdate } from './git.ts'
import { invalidArgument } from '../base/errors.ts'

const TEXT = z.string()
const TEXTS = z.array(z.string())
const FLAG = z.boolean()
const INTEGER = z.int()
/** They are stored with a branch. */
const IDS = z.array(TEXT.check(z.maxLength(200))).check(z.maxLength(10))
const PREVIEWS = { Pattern: TEXT, Domain: TEXT, Limit: INTEGER, SleepMs: INTEGER, ExpireMs: INTEGER, DataFrom: TEXT }
const UPDATE = z.partial(
  z.strictObject({
    ...{ URL: TEXT, Files: TEXTS, Token: TEXT, RegistryAuth: z.record(TEXT, TEXT), HostKey: TEXT, CA: TEXT },
    ...{ WebURL: TEXT, AdminRights: FLAG, Redeploy: FLAG, Confirmed: IDS, RotateWebhook: FLAG },
    Previews: z.partial(z.strictObject({ ...PREVIEWS, MemoryBytes: INTEGER })),
  }),
)

/** @throws invalid-argument `bad-repository`, which names the field and never its value */
export function parseUpdate(json: string): StackGitUpdate {
  const { data, error } = UPDATE.safeParse(parseJson(json))
  if (data !== undefined) return data as StackGitUpdate
  const [issue] = error.issues
  const field = [...(issue?.path ?? []), ...(issue?.code === 'unrecognized_keys' ? issue.keys : [])].join('.')
  const problem = issue?.code === 'invalid_type' ? `must have the type ${issue.expected}` : 'is unknown or invalid'
  throw invalidArgument('bad-repository', `${field || 'the body'} ${problem}`, { facts: { field } })
}

function parseJson(json: string): unknown {
  try {
    return JSON.parse(json)
  } catch {
    // The parser's message quotes the text, which may have a token.
    throw invalidArgument('bad-repository', 'the body is not JSON')
  }
}

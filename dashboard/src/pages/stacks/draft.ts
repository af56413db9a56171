/** Turns what the user has entered into a stack, with the same code as `essaim stack deploy`. */
import { EssaimError, invalidArgument, messageOf } from '../../../../src/base/errors.ts'
import { checkName, type Deployment } from '../../../../src/cli/stack/deploy.ts'
import type { StackSession } from '../../../../src/cli/stack/session.ts'
import { parseEnvFile } from '../../../../src/compose/env-file.ts'
import { loadComposeFiles } from '../../../../src/compose/load.ts'
import { toStack, type Stack } from '../../../../src/compose/stack.ts'
import { api, ApiError } from '../../api.ts'

export const FILE_NAME = 'compose.yml'
/** The browser does not tell where files come from, so they get a folder that no node has. */
const FOLDER = '/(browser)'

export interface Draft {
  readonly name: string
  readonly text: string
  /** In the format of a file `.env`. */
  readonly variables: string
  /** The files that the Compose file refers to, by name without a folder. */
  readonly files: ReadonlyMap<string, Uint8Array>
  readonly prunes: boolean
}

export interface Mistake {
  readonly message: string
  /** From 1. Undefined if the mistake has no place in the file. */
  readonly line: number | undefined
}

/** @throws EssaimError if the file is invalid */
function parseStack({ name, text, variables, files }: Draft): Stack {
  const encode = (content: string): Uint8Array => new TextEncoder().encode(content)
  const paths = new Map<string, string>()
  const read = (path: string): Uint8Array | undefined => {
    if (path === `${FOLDER}/${FILE_NAME}`) return encode(text)
    if (path === `${FOLDER}/.env`) return encode(variables)
    const fileName = path.replace(/.*\//, '')
    // Otherwise two secrets would silently get the same content.
    if (files.has(fileName) && (paths.get(fileName) ?? path) !== path)
      throw invalidArgument(
        'compose-file',
        `two files are named ${fileName}, and the browser does not tell their folders; rename one`,
      )
    paths.set(fileName, path)
    return files.get(fileName)
  }
  const folder = { workingDir: FOLDER, home: FOLDER, read }
  const stack = toStack(loadComposeFiles([FILE_NAME], { folder, environment: {} }), { namespace: name })
  const relative = stack.services.find((spec) => JSON.stringify(spec).includes(`"Source":"${FOLDER}`))
  if (relative === undefined) return stack
  const service = String(relative['Name']).slice(name.length + 1)
  throw invalidArgument(
    'compose-file',
    `services.${service} mounts a relative path; use an absolute path on the nodes, a volume or a config`,
  )
}

export function toDeployment(draft: Draft): Deployment {
  checkName(draft.name)
  return { namespace: draft.name, stack: parseStack(draft), prunes: draft.prunes, resolveImage: 'always' }
}

/** Returns warnings about variables that silently become empty. The browser forgets their values at each reload. */
export function findEmptyVariables({ text, variables }: Draft): readonly string[] {
  const warnings: string[] = []
  const values = parseEnvFile(variables, 'Variables', {}, (line) => warnings.push(line))
  const uses = text.replaceAll(/^\s*#.*/gm, '').matchAll(/\$\$|\$(\w+)|\$\{(\w+)\}/g)
  const names = new Set([...uses].flatMap(([, bare, braced]) => bare ?? braced ?? []))
  const unset = [...names].filter((name) => !Object.hasOwn(values, name))
  return [...unset.map((name) => `The variable ${name} is not set under “Variables”, and becomes empty.`), ...warnings]
}

export function findMistake(draft: Draft): Mistake | undefined {
  if (draft.text.trim() === '') return undefined
  try {
    parseStack(draft)
    return undefined
  } catch (error) {
    const whole = messageOf(error).replaceAll(`${FOLDER}/`, '')
    const message = whole
      .replace(/^(yaml: )?compose\.yml(:\d+)?: | at line \d+, column \d+:[^]*/g, '')
      .replace(/open (.*): no such file or directory/, 'the file $1 is missing; add it under “Files”')
    return { message, line: findLine(whole, draft.text) }
  }
}

/** Mistakes in the structure have their line. Others only name a service, secret or config. */
function findLine(message: string, text: string): number | undefined {
  const [, before, within] = /^compose\.yml:(\d+)|^yaml: compose\.yml: .* at line (\d+)/.exec(message) ?? []
  if (before ?? within) return Number(before ?? within)
  const [, kind, name] = /\b(service|secret|config|network|volume)(?:s\.| "?)([\w-]+)/.exec(message) ?? []
  const lines = text.split('\n')
  const start = lines.findIndex((line) => line.startsWith(`${kind ?? ''}s:`))
  const found = lines.findIndex(
    (line, index) => start >= 0 && index > start && line.trim().startsWith(`${name ?? ''}:`),
  )
  return found < 0 ? undefined : found + 1
}

/** @param signal ends the wait for a dependency */
export function createSession(report: Pick<StackSession, 'say' | 'warn'>, signal: AbortSignal): StackSession {
  return {
    ...report,
    async json<T>(...[method, path, request]: Parameters<StackSession['json']>) {
      try {
        return await api.json<T>(method, path, { query: request?.query ?? {}, body: request?.body })
      } catch (error) {
        if (!(error instanceof ApiError)) throw error
        const kind = error.status === 404 ? 'not-found' : 'internal'
        throw new EssaimError({
          class: kind,
          code: 'engine',
          message: error.message.replace(/^rpc error: .*? desc = /, ''),
        })
      }
    },
    async sleep(ms) {
      await new Promise((resolve) => setTimeout(resolve, ms))
      signal.throwIfAborted()
    },
  }
}

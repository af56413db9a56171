/** Tells the user at a terminal what a silent command is waiting for. Scripts get no such lines. */
import type { ApiCallOptions, EngineClient } from './client.ts'

/** The part of standard error that is needed. */
export interface Terminal {
  readonly isTTY?: boolean
  write(text: string): unknown
}

const FIRST_LINE_MS = 5_000
const REPEAT_MS = 30_000

/** What the cluster does during the calls that often take long. */
const ACTIVITIES: readonly (readonly [path: RegExp, text: string])[] = [
  [/^\/stacks\/[^/]+\/(plan|releases)$/, 'Checking the release, and looking up its images'],
  [/^\/backups\/enable$/, 'Checking the backup target'],
  [/^\/swarm\/init$/, 'Starting the manager'],
  [/^\/swarm\/join$/, 'Joining the swarm'],
  [/^\/swarm\/packages$/, 'Sending the package'],
  [/^\/swarm\/(upgrade|reboot)$/, 'Asking the nodes'],
  [/^\/swarm\/probe$/, 'Trying the ports'],
  [/^\/swarm\/leave$/, 'Leaving the swarm'],
  [/^\/services\/(create|[^/]+\/update)$/, 'Looking up the image, and storing the service'],
  [/^\/containers\/[^/]+\/(stop|restart)$/, 'Waiting for the container to stop'],
  [/\/prune$/, 'Removing what is unused'],
]
/** A container has the terminal meanwhile, or the command shows a better progress. */
const SILENT = /\/wait$|^\/backups\/(save|verify|test|restore|remove)$/

/** Returns the result of the work. Prints the text after five seconds, and then twice a minute. */
export async function announceWait<T>(terminal: Terminal, text: string, work: Promise<T>): Promise<T> {
  if (terminal.isTTY !== true) return await work
  const remind = (waitedMs: number): void => {
    terminal.write(`${text} (${waitedMs / 1_000}s)\r\n`)
    timer = setTimeout(remind, REPEAT_MS, waitedMs + REPEAT_MS)
  }
  let timer = setTimeout(remind, FIRST_LINE_MS, FIRST_LINE_MS)
  try {
    return await work
  } finally {
    clearTimeout(timer)
  }
}

/** Returns a client that announces each slow call. Streams show their own progress. */
export function withWaitingLines(client: EngineClient, terminal: Terminal): EngineClient {
  return {
    ...client,
    json<T>(method: string, path: string, options?: ApiCallOptions) {
      const answer = client.json<T>(method, path, options)
      const activity = method === 'POST' ? ACTIVITIES.find(([pattern]) => pattern.test(path))?.[1] : undefined
      return SILENT.test(path)
        ? answer
        : announceWait(terminal, activity ?? `Waiting for ${client.endpoint.url}`, answer)
    },
  }
}

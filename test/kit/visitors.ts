/** Visitors who arrive whether or not the earlier ones have got their responses. None repeats a request. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { json, text } from 'node:stream/consumers'
import type { TestCluster } from './cluster.ts'

export interface Visits {
  /** The POST requests that have succeeded. */
  posts: number
  longestMs: number
  readonly failures: string[]
}

const PERIOD_MS = 125

/** Sends GET and POST requests to the URL from outside the cluster, while `action` runs. */
export async function withVisitors(cluster: TestCluster, url: string, action: () => Promise<unknown>): Promise<Visits> {
  const [file, ...args] = cluster.network.enterOutside([process.execPath, import.meta.filename, url])
  const visitors = spawn(file, args, { stdio: ['pipe', 'pipe', 'pipe'] })
  await once(visitors.stderr, 'data')
  await action().finally(() => visitors.stdin.end())
  return (await json(visitors.stdout)) as Visits
}

async function visitUntilInputEnds(url: string): Promise<Visits> {
  const visits: Visits = { posts: 0, longestMs: 0, failures: [] }
  const visit = async (method: string): Promise<void> => {
    const startMs = performance.now()
    try {
      const response = await fetch(url, { method })
      await response.text()
      if (!response.ok) throw new Error(`status ${response.status} ${response.statusText}`)
      if (method === 'POST') visits.posts += 1
    } catch (error) {
      visits.failures.push(`${new Date().toISOString()} ${method} ${String(error)}`)
    }
    visits.longestMs = Math.max(visits.longestMs, Math.round(performance.now() - startMs))
  }
  await visit('POST')
  console.error('started')
  const begun: Promise<void>[] = []
  const timer = setInterval(() => begun.push(visit(begun.length % 2 === 0 ? 'GET' : 'POST')), PERIOD_MS)
  await text(process.stdin)
  clearInterval(timer)
  await Promise.all(begun)
  return visits
}

if (process.argv[1] === import.meta.filename) console.log(JSON.stringify(await visitUntilInputEnds(process.argv[2]!)))

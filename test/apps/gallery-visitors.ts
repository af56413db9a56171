/**
 * gallery-visitors.ts URL: visits the project `gallery` until its input ends, and then prints a `Visits`. New visitors
 * arrive whether or not the earlier ones have got their responses, and none repeats a request.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { text } from 'node:stream/consumers'

export interface Visits {
  requests: number
  uploads: number
  longestMs: number
  readonly failures: string[]
}

const PAGE_PERIOD_MS = 250
const UPLOAD_PERIOD_MS = 1_000
/** More than the proxy's buffer. */
const PHOTO_BYTES = 100_000

const visits: Visits = { requests: 0, uploads: 0, longestMs: 0, failures: [] }
const begun: Promise<unknown>[] = []

async function send(path: string, request: RequestInit = {}): Promise<Buffer> {
  const startMs = performance.now()
  visits.requests += 1
  const response = await fetch(`${process.argv[2]!}${path}`, request)
  const body = Buffer.from(await response.arrayBuffer())
  visits.longestMs = Math.max(visits.longestMs, Math.round(performance.now() - startMs))
  assert.ok(response.ok, `${path}: ${response.status}`)
  return body
}

async function uploadAndDownload(): Promise<void> {
  const photo = randomBytes(PHOTO_BYTES)
  const body = new FormData()
  body.set('photo', new Blob([photo]), 'photo.jpg')
  const key = String(await send('/photos', { method: 'POST', body }))
  visits.uploads += 1
  assert.ok(photo.equals(await send(`/photos/${key}`)), `photo ${key} has changed`)
}

function repeat(periodMs: number, visit: () => Promise<unknown>): NodeJS.Timeout {
  const note = (error: unknown) => visits.failures.push(`${new Date().toISOString()} ${String(error)}`)
  return setInterval(() => begun.push(visit().catch(note)), periodMs)
}

const timers = [repeat(PAGE_PERIOD_MS, () => send('/')), repeat(UPLOAD_PERIOD_MS, uploadAndDownload)]
await text(process.stdin)
for (const timer of timers) clearInterval(timer)
await Promise.all(begun)
console.log(JSON.stringify(visits))

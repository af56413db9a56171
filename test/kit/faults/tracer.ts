/**
 * The process of the fault injector: `tracer.ts ORDER`. It prints `attached`, and then `failed CALL` or `passed CALL`
 * lines. It exits when its rules are used up. The kernel then resumes all traced threads, as it does when the tracer is
 * killed.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, readlinkSync, writeSync } from 'node:fs'
import { constants } from 'node:os'
import { basename, resolve } from 'node:path'
import { deserialize } from 'node:v8'
import type { FaultRule } from './index.ts'
import { attach, detach, failCall, readString, readStrings, resume, waitForStop, type Stop } from './ptrace.ts'
import { SYSTEM_CALLS, type Subject } from './system-calls.ts'

export interface Order {
  readonly pids: readonly number[]
  /** Without rules, the tracer lists all calls. */
  readonly rules: readonly FaultRule[]
}

const AT_FDCWD = -100
const OWN_SCRIPT = /\/dist\/([\w-]+)\.js\0/

class ActiveRule {
  readonly rule: FaultRule
  #matches = 0
  #failures = 0
  #firstFailureMs = Infinity

  constructor(rule: FaultRule) {
    this.rule = rule
  }

  get isUsedUp(): boolean {
    const { forMs = Infinity, times = forMs === Infinity ? 1 : Infinity } = this.rule
    return this.#failures >= times || performance.now() > this.#firstFailureMs + forMs
  }

  /** Counts a call, and returns true if it must fail. */
  strikes(call: string): boolean {
    const { match, spreadsTo = match, skip = 0 } = this.rule
    if (this.isUsedUp || !(this.#failures > 0 ? spreadsTo : match).test(call)) return false
    this.#matches += 1
    if (this.#matches <= skip) return false
    this.#failures += 1
    this.#firstFailureMs = Math.min(this.#firstFailureMs, performance.now())
    return true
  }
}

const order = deserialize(Buffer.from(process.argv[2] ?? '', 'base64')) as Order
const rules = order.rules.map((rule) => new ActiveRule(rule))
/** The name of each thread's program. It is empty for a wrapper, such as a shell that has yet to start Node.js. */
const programs = new Map<number, string>()

/** Returns '' if the thread or its file descriptor is gone. */
function readProc(read: (path: string, encoding: 'utf8') => string, tid: number, name: string): string {
  try {
    return read(`/proc/${tid}/${name}`, 'utf8')
  } catch (error) {
    if (['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code ?? '')) return ''
    throw error
  }
}

function programOf(tid: number): string {
  const known = programs.get(tid)
  if (known !== undefined) return known
  const isNode = basename(readProc(readlinkSync, tid, 'exe')) === 'node'
  const program = isNode ? (OWN_SCRIPT.exec(readProc(readFileSync, tid, 'cmdline'))?.[1] ?? 'node') : ''
  programs.set(tid, program)
  return program
}

/** Returns undefined for a call that is never failed. */
function describeSubject(tid: number, args: BigUint64Array, subject: Subject): string | undefined {
  const integerAt = (position: number): number => Number(BigInt.asIntN(32, args[position] ?? 0n))
  const pathOf = (fd: number): string => readProc(readlinkSync, tid, fd === AT_FDCWD ? 'cwd' : `fd/${fd}`)
  if ('number' in subject) return String(integerAt(subject.number))
  if ('words' in subject) return readStrings(tid, args[subject.words] ?? 0n).join(' ')
  if ('file' in subject) {
    const path = pathOf(integerAt(subject.file))
    return path.startsWith('/') && !path.startsWith('/dev/') ? path : undefined
  }
  const written = readString(tid, args[subject.path] ?? 0n)
  const path = written.replace(/^\/proc\/self\/fd\/(\d+)/, (_, fd: string) => pathOf(Number(fd)))
  if (path.startsWith('/')) return path
  const directory = pathOf(subject.directory === undefined ? AT_FDCWD : integerAt(subject.directory))
  return directory.startsWith('/') ? resolve(directory, path) : undefined
}

function handleCall({ tid, number, args }: Stop & { kind: 'call' }): void {
  const known = SYSTEM_CALLS[number]
  if (known === undefined || programOf(tid) === '') return
  const candidates = rules.filter(({ rule }) => (rule.call ?? known.name) === known.name)
  if (rules.length > 0 && candidates.length === 0) return
  const subject = known.subject === undefined ? '' : describeSubject(tid, args, known.subject)
  if (subject === undefined) return
  const call = `${programOf(tid)} ${known.name} ${subject.replaceAll(/\s/g, ' ')}`.trimEnd()
  if (rules.length === 0) writeSync(1, `passed ${call}\n`)
  const struck = candidates.find((rule) => rule.strikes(call))
  if (struck === undefined) return
  writeSync(1, `failed ${call}\n`)
  failCall(tid, constants.errno[struck.rule.error ?? known.error])
}

/** Repeats until it finds no new thread, because a thread may start another one before it is attached. */
function attachThreads(pid: number): void {
  const attachNew = (): number => readdirSync(`/proc/${pid}/task`).filter((tid) => attach(Number(tid))).length
  assert(attachNew() > 0, `cannot trace process ${pid}: it may already have a tracer`)
  while (attachNew() > 0);
}

const isFollowed = (pid: number): boolean =>
  order.pids.includes(pid) || OWN_SCRIPT.test(readProc(readFileSync, pid, 'cmdline'))

for (const pid of order.pids) attachThreads(pid)
writeSync(1, 'attached\n')
for (let stop = waitForStop(); stop !== undefined; stop = waitForStop()) {
  if (stop.kind === 'call') handleCall(stop)
  if (stop.kind === 'exec' || stop.kind === 'exit') programs.delete(stop.tid)
  if (stop.kind === 'exec' && !isFollowed(stop.tid)) detach(stop.tid)
  else resume(stop)
  if (rules.length > 0 && rules.every((rule) => rule.isUsedUp)) break
}

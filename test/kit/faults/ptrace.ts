/** The parts of ptrace(2) that the fault injector needs, for x86-64. Requests for a thread that has died do nothing. */
import { constants } from 'node:os'
import koffi from 'koffi'

const libc = koffi.load('libc.so.6')
type Call = (...args: readonly unknown[]) => number
const ptrace: Call = libc.func('long ptrace(long request, int tid, long address, long data)')
const ptraceInto: Call = libc.func('long ptrace(long request, int tid, long address, void *data)')
const waitid: Call = libc.func('int waitid(int kind, int id, void *info, int options)')
const readMemory: Call = libc.func('long process_vm_readv(int, void *, long, void *, long, long)')

const REQUEST = { pokeUser: 6, detach: 17, syscall: 24, seize: 0x4206, interrupt: 0x4207, syscallInfo: 0x420e }
/** PTRACE_O_TRACESYSGOOD, TRACEFORK, TRACEVFORK, TRACECLONE and TRACEEXEC. */
const OPTIONS = 0x1f
/** Offsets of rax and orig_rax in `struct user`. */
const REGISTER = { result: 80, call: 120 }
const WAIT = { anyChild: 0, onePid: 1, exited: 4, noWait: 0x100_0000, threadsToo: 0x4000_0000 }
const SIGINFO = { code: 2, pid: 4, status: 6 }
const CLD_TRAPPED = 4
const SYSCALL_STOP = constants.signals.SIGTRAP | 0x80
const SYSCALL_ENTRY = 1
const EVENT_EXEC = 4
const PATH_MAX = 4_096

export type Stop =
  | { readonly kind: 'exit' | 'exec' | 'other'; readonly tid: number }
  | { readonly kind: 'signal'; readonly tid: number; readonly signal: number }
  /** `args` is valid until the next stop. */
  | { readonly kind: 'call'; readonly tid: number; readonly number: number; readonly args: BigUint64Array }

/** Starts to trace a thread, and the threads and processes that it creates. Returns false if that is not possible. */
export function attach(tid: number): boolean {
  return ptrace(REQUEST.seize, tid, 0, OPTIONS) === 0 && ptrace(REQUEST.interrupt, tid, 0, 0) === 0
}

export function detach(tid: number): void {
  ptrace(REQUEST.detach, tid, 0, 0)
}

export function resume(stop: Stop): void {
  ptrace(REQUEST.syscall, stop.tid, 0, stop.kind === 'signal' ? stop.signal : 0)
}

/** Makes the kernel skip the call that a stopped thread is entering, and return this error. */
export function failCall(tid: number, errno: number): void {
  ptrace(REQUEST.pokeUser, tid, REGISTER.result, -errno)
  ptrace(REQUEST.pokeUser, tid, REGISTER.call, -1)
}

const signalInfo = new Int32Array(32)
/** `struct ptrace_syscall_info`: kind, two addresses, the number of the call, and its arguments. */
const callInfo = new BigUint64Array(11)
const args = callInfo.subarray(4)

/** Waits until a traced thread stops. Returns undefined when no thread is left. */
export function waitForStop(): Stop | undefined {
  // WNOWAIT leaves a pending signal with the thread, so the tracer can be killed at any moment without losing one.
  if (waitid(WAIT.anyChild, 0, signalInfo, WAIT.exited | WAIT.threadsToo | WAIT.noWait) !== 0) return undefined
  const tid = signalInfo[SIGINFO.pid] ?? 0
  const status = signalInfo[SIGINFO.status] ?? 0
  if (signalInfo[SIGINFO.code] !== CLD_TRAPPED) {
    waitid(WAIT.onePid, tid, signalInfo, WAIT.exited | WAIT.threadsToo)
    return { kind: 'exit', tid }
  }
  const event = status >> 8
  if (event !== 0) return { kind: event === EVENT_EXEC ? 'exec' : 'other', tid }
  if (status !== SYSCALL_STOP) return { kind: 'signal', tid, signal: status }
  const isAlive = ptraceInto(REQUEST.syscallInfo, tid, callInfo.byteLength, callInfo) > 0
  const isEntry = isAlive && Number(BigInt.asUintN(8, callInfo[0] ?? 0n)) === SYSCALL_ENTRY
  return isEntry ? { kind: 'call', tid, number: Number(callInfo[3]), args } : { kind: 'other', tid }
}

const memory = Buffer.alloc(PATH_MAX)
const localRange = BigUint64Array.of(koffi.address(memory), BigInt(PATH_MAX))

function readBytes(tid: number, address: bigint): Buffer {
  const length = readMemory(tid, localRange, 1, BigUint64Array.of(address, BigInt(PATH_MAX)), 1, 0)
  return memory.subarray(0, Math.max(length, 0))
}

/** Reads a C string from the memory of a stopped thread. */
export function readString(tid: number, address: bigint): string {
  const bytes = readBytes(tid, address)
  return bytes.toString('utf8', 0, bytes.indexOf(0))
}

/** Reads an array of C strings that ends with a null pointer. */
export function readStrings(tid: number, address: bigint): readonly string[] {
  const bytes = readBytes(tid, address)
  const pointers: bigint[] = []
  for (let at = 0; at + 8 <= bytes.length && bytes.readBigUInt64LE(at) !== 0n; at += 8)
    pointers.push(bytes.readBigUInt64LE(at))
  return pointers.map((pointer) => readString(tid, pointer))
}

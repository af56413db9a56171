/**
 * Generates the sandbox's seccomp filter, as classic BPF. The filter denies the system calls that can escape a sandbox,
 * and large kernel interfaces that file processing never needs. Source: seccomp(2).
 */

export type Architecture = 'x64' | 'arm64'
type PerArchitecture = Readonly<Record<Architecture, number>>

const AUDIT_ARCH: PerArchitecture = { x64: 0xc000_003e, arm64: 0xc000_00b7 }
const CLONE: PerArchitecture = { x64: 56, arm64: 220 }
const SOCKET: PerArchitecture = { x64: 41, arm64: 198 }
const SETNS: PerArchitecture = { x64: 308, arm64: 268 }

const REFUSED: Readonly<Record<string, PerArchitecture>> = {
  mount: { x64: 165, arm64: 40 },
  umount2: { x64: 166, arm64: 39 },
  pivot_root: { x64: 155, arm64: 41 },
  chroot: { x64: 161, arm64: 51 },
  unshare: { x64: 272, arm64: 97 },
  open_by_handle_at: { x64: 304, arm64: 265 },
  ptrace: { x64: 101, arm64: 117 },
  process_vm_readv: { x64: 310, arm64: 270 },
  process_vm_writev: { x64: 311, arm64: 271 },
  bpf: { x64: 321, arm64: 280 },
  perf_event_open: { x64: 298, arm64: 241 },
  userfaultfd: { x64: 323, arm64: 282 },
  vmsplice: { x64: 278, arm64: 75 },
  personality: { x64: 135, arm64: 92 },
  add_key: { x64: 248, arm64: 217 },
  request_key: { x64: 249, arm64: 218 },
  keyctl: { x64: 250, arm64: 219 },
  fanotify_init: { x64: 300, arm64: 262 },
  swapon: { x64: 167, arm64: 224 },
  swapoff: { x64: 168, arm64: 225 },
  quotactl: { x64: 179, arm64: 60 },
  syslog: { x64: 103, arm64: 116 },
}

/**
 * System calls from this number upwards have the same numbers on all architectures. They fail with ENOSYS unless they
 * are in `ALLOWED_NEW_CALLS`. This blocks io_uring, the new mount API, clone3, the x32 ABI, and all calls that future
 * kernels add.
 */
const FIRST_NEW_CALL = 424
const ALLOWED_NEW_CALLS = { close_range: 436, openat2: 437, faccessat2: 439, epoll_pwait2: 441, fchmodat2: 452 }

/** All CLONE_NEW* flags. */
const NEW_NAMESPACES = 0x7e02_0000
/**
 * AF_INET and AF_INET6. AF_UNIX is denied, so that a program cannot connect to a socket in a mounted directory, such as
 * the Engine API socket.
 */
const SOCKET_FAMILIES = [2, 10]

/**
 * Offsets in struct seccomp_data. The filter reads only the low 32 bits of the argument, because the kernel ignores the
 * high bits for these calls.
 */
const FIELDS = { number: 0, architecture: 4, firstArgument: 16 }
const VERDICTS = { allow: 0x7fff_0000, EPERM: 0x5_0001, ENOSYS: 0x5_0026, EAFNOSUPPORT: 0x5_0061 }
const TESTS = { equals: 0x15, isAtLeast: 0x35, hasBitOf: 0x45 }
const LOAD = 0x20
const RETURN = 0x06
const INSTRUCTION_BYTES = 8

/**
 * Returns the BPF program for an architecture.
 *
 * @param entersNamespace allows setns(2), which the launcher needs to drop root privileges by entering a user namespace
 */
export function createFilter(architecture: Architecture, entersNamespace: boolean): Buffer {
  const refused = [...Object.values(REFUSED), ...(entersNamespace ? [] : [SETNS])]
  const clone = [
    load('firstArgument'),
    when('hasBitOf', NEW_NAMESPACES, returnVerdict('EPERM')),
    returnVerdict('allow'),
  ]
  const families = SOCKET_FAMILIES.map((family) => when('equals', family, returnVerdict('allow')))
  const calls = [
    load('number'),
    ...Object.values(ALLOWED_NEW_CALLS).map((call) => when('equals', call, returnVerdict('allow'))),
    when('isAtLeast', FIRST_NEW_CALL, returnVerdict('ENOSYS')),
    ...refused.map((call) => when('equals', call[architecture], returnVerdict('EPERM'))),
    when('equals', CLONE[architecture], ...clone),
    when('equals', SOCKET[architecture], load('firstArgument'), ...families, returnVerdict('EAFNOSUPPORT')),
    returnVerdict('allow'),
  ]
  return Buffer.concat([
    load('architecture'),
    when('equals', AUDIT_ARCH[architecture], ...calls),
    returnVerdict('ENOSYS'),
  ])
}

const load = (field: keyof typeof FIELDS): Buffer => toInstruction(LOAD, FIELDS[field])
const returnVerdict = (verdict: keyof typeof VERDICTS): Buffer => toInstruction(RETURN, VERDICTS[verdict])

/** Returns instructions that run `steps` if the loaded field passes the test, and skip them otherwise. */
function when(test: keyof typeof TESTS, value: number, ...steps: readonly Buffer[]): Buffer {
  const body = Buffer.concat(steps)
  return Buffer.concat([toInstruction(TESTS[test], value, body.length / INSTRUCTION_BYTES), body])
}

/** Returns a struct sock_filter. */
function toInstruction(code: number, value: number, skippedIfFalse = 0): Buffer {
  const instruction = Buffer.alloc(INSTRUCTION_BYTES)
  instruction.writeUInt16LE(code, 0)
  instruction.writeUInt8(skippedIfFalse, 3)
  instruction.writeUInt32LE(value, 4)
  return instruction
}

/** Builds the seccomp filter of a container: Docker's default profile, a custom profile, or none. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { OciSeccomp, OciSeccompArgument, OciSeccompRule, SeccompAction } from '../oci/runtime-spec.ts'
import { ENOSYS, EPERM, withEnosysForNewerCalls } from './seccomp-enosys.ts'
import { ALLOWED_BY_ARCHITECTURE, ALLOWED_BY_CAPABILITY, ALWAYS_ALLOWED } from './seccomp-syscalls.ts'

/**
 * libseccomp's architecture names, by Go's name. The native one is first. The others are those whose programs the
 * machine can run as well.
 */
const ARCHITECTURES: Readonly<Record<string, readonly string[]>> = {
  amd64: ['SCMP_ARCH_X86_64', 'SCMP_ARCH_X86', 'SCMP_ARCH_X32'],
  '386': ['SCMP_ARCH_X86'],
  arm64: ['SCMP_ARCH_AARCH64', 'SCMP_ARCH_ARM'],
  arm: ['SCMP_ARCH_ARM'],
  ppc64le: ['SCMP_ARCH_PPC64LE'],
  riscv64: ['SCMP_ARCH_RISCV64'],
  s390x: ['SCMP_ARCH_S390X', 'SCMP_ARCH_S390'],
}

/** The flags of clone(2) that create namespaces. Using any of them requires CAP_SYS_ADMIN. */
const CLONE_NAMESPACE_FLAGS = 0x7e020000
/**
 * Address families that socket(2) may use, as blocks of `size` starting at `first`. Two are excluded: AF_ALG (38), the
 * kernel's cryptography (CVE-2026-31431), and AF_VSOCK (40), which reaches the hypervisor.
 *
 * The kernel reads the lower 32 bits of the argument, but a filter compares all 64. Only a comparison with a mask
 * ignores the upper bits (CVE-2026-123876). A mask can only match blocks whose size is a power of two.
 */
const ADDRESS_FAMILIES = [
  { first: 0, size: 32 },
  { first: 32, size: 4 },
  { first: 36, size: 2 },
  { first: 39, size: 1 },
  { first: 41, size: 1 },
  { first: 42, size: 2 },
  { first: 44, size: 4 },
  { first: 48, size: 16 },
]
const REFUSED_FAMILIES = [38, 40]
/**
 * Allowed arguments of personality(2): Linux, 32-bit Linux (0x8), both also with UNAME26 (0x20000), and the query of
 * the current value. Others could switch off address randomisation.
 */
const PERSONALITIES = [0x0, 0x8, 0x20000, 0x20008, 0xffffffff]

/**
 * The system calls that programs of the machine's other architectures (32-bit ones) may use. Each architecture adds
 * some 3.5 ms to every start. With `none`, the kernel kills such programs.
 *
 * They can also create sockets with socketcall(2). Its arguments are in memory, where a filter cannot read the address
 * family. So `all` is only safe when AppArmor checks the family.
 */
export type ForeignCalls = 'none' | 'no-socketcall' | 'all'

/**
 * Refuses socketcall(2) explicitly. Otherwise libseccomp would allow it because `socket` is allowed, but without the
 * conditions on the address family.
 */
const NO_SOCKETCALL: OciSeccompRule = { names: ['socketcall'], action: 'SCMP_ACT_ERRNO', errnoRet: EPERM }

/**
 * Returns the default profile.
 *
 * @param capabilities capabilities of the container, some of which allow further system calls
 */
export function defaultSeccomp(
  capabilities: readonly string[],
  architecture: string,
  foreign: ForeignCalls,
): OciSeccomp {
  const key = `${architecture} ${foreign} ${capabilities.join()}`
  const known = DEFAULTS.get(key)
  if (known !== undefined) return known
  if (DEFAULTS.size >= DEFAULTS_LIMIT) DEFAULTS.clear()
  const profile = makeDefault(capabilities, architecture, foreign)
  DEFAULTS.set(key, profile)
  return profile
}

/**
 * Caches profiles, because nearly all containers have the same one. Sorting its four hundred names takes half a
 * millisecond.
 */
const DEFAULTS = new Map<string, OciSeccomp>()
/** Maximum number of cached profiles. The cache is cleared when it is full. */
const DEFAULTS_LIMIT = 64

function makeDefault(capabilities: readonly string[], architecture: string, foreign: ForeignCalls): OciSeccomp {
  const byCapability = capabilities.flatMap((name) => ALLOWED_BY_CAPABILITY[name] ?? [])
  const names = [
    ...new Set([...ALWAYS_ALLOWED, ...byCapability, ...(ALLOWED_BY_ARCHITECTURE[architecture] ?? [])]),
  ].sort()
  const rules: OciSeccompRule[] = [
    { names, action: 'SCMP_ACT_ALLOW' },
    foreign === 'no-socketcall' ? NO_SOCKETCALL : { names: ['socketcall'], action: 'SCMP_ACT_ALLOW' },
    ...ADDRESS_FAMILIES.map(({ first, size }): OciSeccompRule => ({
      names: ['socket'],
      action: 'SCMP_ACT_ALLOW',
      args: [{ index: 0, value: 2 ** 32 - size, valueTwo: first, op: 'SCMP_CMP_MASKED_EQ' }],
    })),
    ...REFUSED_FAMILIES.map((family): OciSeccompRule => ({
      names: ['socket'],
      action: 'SCMP_ACT_ERRNO',
      errnoRet: EPERM,
      args: [{ index: 0, value: 2 ** 32 - 1, valueTwo: family, op: 'SCMP_CMP_MASKED_EQ' }],
    })),
    ...PERSONALITIES.map((value): OciSeccompRule => ({
      names: ['personality'],
      action: 'SCMP_ACT_ALLOW',
      args: [{ index: 0, value, op: 'SCMP_CMP_EQ' }],
    })),
  ]
  if (!capabilities.includes('CAP_SYS_ADMIN')) {
    const flagsIndex = architecture === 's390x' ? 1 : 0
    rules.push(
      {
        names: ['clone'],
        action: 'SCMP_ACT_ALLOW',
        args: [{ index: flagsIndex, value: CLONE_NAMESPACE_FLAGS, valueTwo: 0, op: 'SCMP_CMP_MASKED_EQ' }],
      },
      // The flags of clone3 are in memory, which a filter cannot read. ENOSYS makes libc use clone instead.
      { names: ['clone3'], action: 'SCMP_ACT_ERRNO', errnoRet: ENOSYS },
    )
  }
  return withEnosysForNewerCalls({
    defaultAction: 'SCMP_ACT_ERRNO',
    defaultErrnoRet: EPERM,
    architectures: (ARCHITECTURES[architecture] ?? []).slice(0, foreign === 'none' ? 1 : undefined),
    syscalls: rules,
  })
}

interface ProfileCondition {
  readonly caps?: readonly string[]
  readonly arches?: readonly string[]
  readonly minKernel?: string
}

interface ProfileRule {
  readonly name?: string
  readonly names?: readonly string[]
  readonly action: SeccompAction
  readonly errnoRet?: number
  readonly args?: readonly OciSeccompArgument[] | null
  readonly includes?: ProfileCondition
  readonly excludes?: ProfileCondition
}

interface Profile {
  readonly defaultAction: SeccompAction
  readonly defaultErrnoRet?: number
  readonly architectures?: readonly string[] | null
  readonly archMap?:
    readonly { readonly architecture: string; readonly subArchitectures?: readonly string[] | null }[] | null
  readonly flags?: readonly string[]
  readonly syscalls?: readonly ProfileRule[] | null
}

/**
 * Resolves a profile in Docker's format for one container. `--security-opt seccomp=<file>` sends the file's text.
 *
 * @param kernel version of the running kernel, for example `6.1`
 * @throws invalid-argument `bad-seccomp-profile`
 */
export function customSeccomp(
  text: string,
  capabilities: readonly string[],
  architecture: string,
  kernel: string,
): OciSeccomp {
  const profile = parseProfile(text)
  const native = ARCHITECTURES[architecture]?.[0]
  const mapped = (profile.archMap ?? [])
    .filter((entry) => entry.architecture === native)
    .flatMap((entry) => [entry.architecture, ...(entry.subArchitectures ?? [])])
  const holds = (condition: ProfileCondition | undefined): boolean =>
    conditionHolds(condition, capabilities, architecture, kernel)
  const rules = (profile.syscalls ?? [])
    .filter((rule) => holds(rule.includes) && !excluded(rule.excludes, capabilities, architecture, kernel))
    .map((rule): OciSeccompRule => ({
      names: rule.names ?? (rule.name === undefined ? [] : [rule.name]),
      action: rule.action,
      ...(rule.errnoRet === undefined ? {} : { errnoRet: rule.errnoRet }),
      ...(rule.args && rule.args.length > 0 ? { args: rule.args } : {}),
    }))
  const architectures = profile.architectures?.length ? profile.architectures : mapped
  return withEnosysForNewerCalls({
    defaultAction: profile.defaultAction,
    ...(profile.defaultErrnoRet === undefined ? {} : { defaultErrnoRet: profile.defaultErrnoRet }),
    ...(architectures.length > 0 ? { architectures } : {}),
    ...(profile.flags === undefined ? {} : { flags: profile.flags }),
    syscalls: rules,
  })
}

function parseProfile(text: string): Profile {
  let parsed: unknown
  try {
    parsed = JSON.parse(text)
  } catch (cause) {
    throw invalidArgument('bad-seccomp-profile', 'Decoding seccomp profile failed: it is not JSON', { cause })
  }
  if (
    typeof parsed !== 'object' ||
    parsed === null ||
    typeof (parsed as { defaultAction?: unknown }).defaultAction !== 'string'
  ) {
    throw invalidArgument('bad-seccomp-profile', 'Decoding seccomp profile failed: defaultAction is missing')
  }
  return parsed as Profile
}

function conditionHolds(
  condition: ProfileCondition | undefined,
  capabilities: readonly string[],
  architecture: string,
  kernel: string,
): boolean {
  if (condition === undefined) return true
  if (condition.arches?.length && !condition.arches.includes(architecture)) return false
  if (condition.caps?.length && !condition.caps.every((name) => capabilities.includes(name))) return false
  return condition.minKernel === undefined || compareVersions(kernel, condition.minKernel) >= 0
}

function excluded(
  condition: ProfileCondition | undefined,
  capabilities: readonly string[],
  architecture: string,
  kernel: string,
): boolean {
  if (condition === undefined) return false
  return (
    (condition.minKernel !== undefined && compareVersions(kernel, condition.minKernel) >= 0) ||
    Boolean(condition.arches?.includes(architecture)) ||
    Boolean(condition.caps?.some((name) => capabilities.includes(name)))
  )
}

function compareVersions(left: string, right: string): number {
  const [a, b] = [left, right].map((text) => text.split('.').map((part) => Number.parseInt(part, 10)))
  return (a?.[0] ?? 0) - (b?.[0] ?? 0) || (a?.[1] ?? 0) - (b?.[1] ?? 0)
}

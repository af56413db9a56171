/**
 * Makes system calls that are newer than a seccomp profile fail with ENOSYS, as on an older kernel. Libraries fall back
 * to older calls only after that error. runc patches its filters for this, but crun does not.
 *
 * A profile cannot name a call that the node's libseccomp does not know. So ENOSYS becomes the default, and each older
 * call that the profile refuses gets a rule of its own. No call is allowed that was refused before.
 */
import type { OciSeccomp, OciSeccompRule } from '../oci/runtime-spec.ts'
import { OLD_CALLS, RECENT_CALLS } from './seccomp-syscalls.ts'

export const EPERM = 1
export const ENOSYS = 38
/** Without a rule for one of these, libseccomp derives its rules from those of the calls that it stands for. */
const MULTIPLEXERS = ['socketcall', 'ipc']
const ARGUMENT_BITS = Array.from({ length: 32 }, (_, position) => 2 ** position)

export function withEnosysForNewerCalls(profile: OciSeccomp): OciSeccomp {
  const { defaultAction, defaultErrnoRet: errnoRet = EPERM, syscalls } = profile
  if (defaultAction !== 'SCMP_ACT_ERRNO' || errnoRet === ENOSYS) return profile
  const named = new Set(syscalls.flatMap(({ names }) => names))
  const newest = RECENT_CALLS.findLastIndex((name) => named.has(name))
  const refused = [...OLD_CALLS, ...RECENT_CALLS.slice(0, newest + 1)].filter(
    (name) => !named.has(name) && !MULTIPLEXERS.includes(name),
  )
  return {
    ...profile,
    defaultErrnoRet: ENOSYS,
    syscalls: [
      ...syscalls.flatMap((rule) => keepMultiplexersRefused(rule, errnoRet)),
      ...refuseCloneFlags(syscalls, errnoRet),
      ...(refused.length === 0 ? [] : [{ names: refused, action: defaultAction, errnoRet }]),
    ],
  }
}

/** Runtimes drop a rule that equals the default. That would allow a multiplexer, so it gets the other error. */
function keepMultiplexersRefused(rule: OciSeccompRule, errnoRet: number): readonly OciSeccompRule[] {
  const names = rule.names.filter((name) => MULTIPLEXERS.includes(name))
  const isDropped = rule.action === 'SCMP_ACT_ERRNO' && rule.errnoRet === ENOSYS
  return isDropped && names.length > 0 ? [{ ...rule, names, errnoRet }] : [rule]
}

/**
 * Returns a rule for each flag of clone(2) that the profile forbids. Chromium, for example, crashes unless a refused
 * namespace gives EPERM. Other calls whose arguments match no rule fail with ENOSYS.
 */
function refuseCloneFlags(rules: readonly OciSeccompRule[], errnoRet: number): readonly OciSeccompRule[] {
  const [rule, ...otherRules] = rules.filter(({ names }) => names.includes('clone'))
  const [flags, ...otherArguments] = rule?.args ?? []
  if (rule?.action !== 'SCMP_ACT_ALLOW' || otherRules.length + otherArguments.length > 0) return []
  if (flags?.op !== 'SCMP_CMP_MASKED_EQ' || (flags.valueTwo ?? 0) !== 0) return []
  return ARGUMENT_BITS.filter((bit) => (flags.value & bit) !== 0).map((bit) => ({
    names: ['clone'],
    action: 'SCMP_ACT_ERRNO',
    errnoRet,
    args: [{ ...flags, value: bit, valueTwo: bit }],
  }))
}

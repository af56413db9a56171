/** Parses `--security-opt`. */
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { readTextFile } from '../text-files.ts'

/**
 * Returns a security option. Replaces the path of a seccomp profile by its content, because the engine may run on
 * another machine.
 * @throws invalid-argument `security-opt`
 */
export function securityOption(option: string): string {
  const file = /^seccomp[=:](.+)$/.exec(option)?.[1]
  if (!/[=:]/.test(option) && option !== 'no-new-privileges')
    throw invalidArgument('security-opt', `Invalid --security-opt: ${JSON.stringify(option)}`)
  if (file === undefined || file === 'unconfined' || file === 'builtin') return option
  try {
    return `seccomp=${JSON.stringify(JSON.parse(readTextFile(file)))}`
  } catch (error) {
    if (error instanceof SyntaxError)
      throw invalidArgument('security-opt', `compacting json for seccomp profile (${file}) failed: ${error.message}`)
    throw invalidArgument('security-opt', `opening seccomp profile (${file}) failed: ${messageOf(error)}`)
  }
}

/** Explains why a container could not be started. Pure. */
import { EssaimError, messageOf, systemErrorCode } from '../../shared/base/errors.ts'

/** Docker's exit codes for a command that could not be started. */
const EXIT_NOT_FOUND = 127
const EXIT_NOT_EXECUTABLE = 126
const EXIT_START_FAILED = 128

/** Converts the OCI runtime's error to the message that Docker's clients look for. */
export function startError(thrown: unknown, command: string): EssaimError {
  if (thrown instanceof EssaimError && thrown.code !== 'runtime-refused' && thrown.code !== 'conmon-died') return thrown
  const errorText = messageOf(thrown).trim()
  const reason = runtimeReason(errorText, command)
  // Docker responds with 400 for a command that cannot be run. Its client then exits with 126 or 127.
  const wrongCommand = reason.includes('exec: "')
  return new EssaimError({
    class: wrongCommand ? 'invalid-argument' : 'internal',
    code: wrongCommand ? 'cannot-run-command' : 'start-failed',
    message: `failed to create task for container: failed to create shim task: OCI runtime create failed: ${reason}: unknown`,
    facts: { systemCode: systemErrorCode(thrown) ?? '' },
    cause: thrown,
  })
}

function runtimeReason(errorText: string, command: string): string {
  const missing = /executable file [`"]?([^`"]+)[`"]?:? not found/.exec(errorText)
  if (missing)
    return `unable to start container process: exec: "${missing[1] ?? command}": executable file not found in $PATH`
  if (/executable file .* not found in \$PATH/.test(errorText))
    return `unable to start container process: exec: "${command}": executable file not found in $PATH`
  if (
    /^open executable: (Permission denied|Operation not permitted|Is a directory)|exec.*permission denied|is not executable/i.test(
      errorText,
    )
  )
    return `unable to start container process: exec: "${command}": permission denied`
  if (/open executable: No such file|exec.*no such file or directory|executable .* No such file/i.test(errorText))
    return `unable to start container process: exec: "${command}": stat ${command}: no such file or directory`
  return errorText
}

/** Returns the exit code that `docker inspect` shows for a container that could not be started. */
export function exitCodeOfFailure(message: string): number {
  if (/executable file not found|no such file or directory|system cannot find the file specified/i.test(message))
    return EXIT_NOT_FOUND
  if (/permission denied|is a directory/i.test(message)) return EXIT_NOT_EXECUTABLE
  return EXIT_START_FAILED
}

/** As `startError`, for the command of an `exec`. */
export function execError(thrown: unknown, command: string): EssaimError {
  if (thrown instanceof EssaimError && thrown.code !== 'runtime-refused' && thrown.code !== 'conmon-died') return thrown
  const errorText = messageOf(thrown).trim()
  const directory = /^chdir [`"]?(.+?)[`"]?: (.*)$/i.exec(errorText)
  const reason = directory
    ? `chdir to cwd ("${directory[1] ?? ''}") set in config.json failed: ${(directory[2] ?? '').toLowerCase()}`
    : /executable file .* not found|No such file or directory/i.test(errorText)
      ? `exec: "${command}": executable file not found in $PATH`
      : /permission denied|^open executable: Operation not permitted/i.test(errorText)
        ? `exec: "${command}": permission denied`
        : errorText
  return new EssaimError({
    class: 'invalid-argument',
    code: 'cannot-run-command',
    message: `OCI runtime exec failed: exec failed: unable to start container process: ${reason}: unknown`,
    cause: thrown,
  })
}

export const exitCodeOfExecFailure = (error: EssaimError): number =>
  error.class === 'conflict' || error.message.includes('permission denied') ? EXIT_NOT_EXECUTABLE : EXIT_NOT_FOUND

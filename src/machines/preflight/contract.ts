/** Types of the machine checks: their results, and the functions they use to examine the machine. */

/** `fit`: Essaim works. `limited`: Essaim works, but a feature is missing or at risk. `unfit`: Essaim does not work. */
export type Verdict = 'fit' | 'limited' | 'unfit'

export interface CheckResult {
  readonly verdict: Verdict
  /** What the check found. */
  readonly detail: string
  /** The suggested fix. '' when nothing needs to be done. */
  readonly remedy: string
  /** The remedy is to install a package of the system. */
  readonly lacksPackage?: boolean
  /** The check needs that package, so it has to be repeated afterwards. */
  readonly isUnchecked?: boolean
}

export interface Check {
  readonly name: string
  /** Why Essaim needs it. */
  readonly purpose: string
  run(machine: Machine): CheckResult | Promise<CheckResult>
}

export interface Finding extends CheckResult {
  readonly name: string
  readonly purpose: string
}

/**
 * Access to the machine for the checks. These functions leave no lasting changes. Those that run a program throw
 * `program-failed` if it hangs or is killed, because that does not show that something is missing.
 */
export interface Machine {
  /** Returns the text of a file, or undefined when the file does not exist or cannot be read. */
  read(path: string): string | undefined
  /**
   * Runs shell commands in temporary network, mount, UTS and IPC namespaces. Returns the first line of the error, or
   * undefined on success.
   */
  attempt(script: string): Promise<string | undefined>
  /** Returns the first line of a program's output, or undefined when the program does not exist or fails. */
  ask(program: string, ...args: readonly string[]): Promise<string | undefined>
  /** Returns a program's whole output, or undefined as `ask` does. */
  output(program: string, ...args: readonly string[]): Promise<string | undefined>
  /**
   * Returns the command line of the process that holds a socket, given the socket's inode. Returns undefined when no
   * process holds it, as for sockets of the kernel.
   */
  holderOf(inode: string): string | undefined
  /** Returns the free bytes in a directory, or in its nearest parent that exists. */
  freeBytes(directory: string): number
  /** The data root of the essaimd that runs on it, if any. */
  readonly dataRoot?: string | undefined
}

export const fit = (detail: string): CheckResult => ({ verdict: 'fit', detail, remedy: '' })
export const limited = (detail: string, remedy: string): CheckResult => ({ verdict: 'limited', detail, remedy })
export const unfit = (detail: string, remedy: string): CheckResult => ({ verdict: 'unfit', detail, remedy })

/**
 * Makes a test fail if one of its real daemons has logged a fault. Otherwise containment would hide our bugs.
 * expected-faults.ts does the same for the code in the test's own process.
 */
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { FAULT_MESSAGE } from '../../src/shared/base/faults.ts'

/** Begins the message of each error of injected-errors.ts. Their faults are always expected. */
export const INJECTED_ERROR = 'injected error'

/** Returns the log's lines about faults. */
export const findFaultLines = (log: string): readonly string[] =>
  log.includes(FAULT_MESSAGE) ? log.split('\n').filter((line) => line.includes(FAULT_MESSAGE)) : []

/** Returns the lines about faults in those of the files that exist, each after the name of its file. */
export function readFaultLines(logFiles: readonly string[]): readonly string[] {
  return logFiles
    .filter((file) => existsSync(file))
    .flatMap((file) => findFaultLines(readFileSync(file, 'utf8')).map((line) => `${file}: ${line}`))
}

/** @param expected patterns for the lines of faults that the test has caused on purpose */
export function assertNoFaults(lines: readonly string[], expected: readonly RegExp[] = []): void {
  const isExpected = (line: string): boolean =>
    line.includes(INJECTED_ERROR) || expected.some((pattern) => pattern.test(line))
  const unexpected = lines.filter((line) => !isExpected(line))
  assert.ok(unexpected.length === 0, `a daemon has contained a bug:\n${unexpected.join('\n')}`)
}

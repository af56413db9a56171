/**
 * Gives the processes of one host their own date. Linux has no namespace for it, so this uses libfaketime, which
 * OpenSSL sees too. Monotonic clocks, the times of files, containers and sandboxes keep the real time.
 */
import assert from 'node:assert/strict'
import { globSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TestHost } from './cluster.ts'

export class FakeTime {
  readonly #host: TestHost
  readonly #file: string

  constructor(host: TestHost) {
    this.#host = host
    this.#file = join(host.host.stateDir, 'clock-shift')
    this.shift(0)
  }

  /** Applies to the daemons that the host starts from now on. Call it once after each boot. */
  async install(): Promise<void> {
    const [library] = globSync('/usr/lib/*/faketime/libfaketimeMT.so.1')
    assert(library !== undefined, 'libfaketime is missing: run scripts/install-test-packages.sh')
    // Otherwise the processes share a semaphore, which a killed one may leave locked.
    await this.#host.host.run(['mount', '--types', 'tmpfs', '--read-only', 'shm', '/dev/shm'])
    this.#host.environment = {
      ...this.#host.environment,
      LD_PRELOAD: library,
      FAKETIME_TIMESTAMP_FILE: this.#file,
      FAKETIME_CACHE_DURATION: '1',
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
      // With this workaround, timed waits of threads return immediately.
      FAKETIME_FORCE_MONOTONIC_FIX: '0',
      NO_FAKE_STAT: '1',
    }
  }

  /** Sets the date to the real one plus `shiftMs`. Running processes follow within two seconds. */
  shift(shiftMs: number): void {
    writeFileSync(`${this.#file}.next`, `${shiftMs < 0 ? '' : '+'}${Math.round(shiftMs / 1_000)}\n`)
    renameSync(`${this.#file}.next`, this.#file)
  }
}

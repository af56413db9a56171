/** A Compose project on a developer's machine, which reaches the cluster only through a context. */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT, type CommandResult } from './cluster.ts'
import type { TestUsers } from './users.ts'

export class Project {
  readonly #users: TestUsers
  readonly #directory: string

  /** Copies a directory of test/e2e/projects. */
  constructor(users: TestUsers, name: string, copy = name) {
    this.#users = users
    this.#directory = join(users.directory, copy)
    cpSync(join(ROOT, 'test/e2e/projects', name), this.#directory, { recursive: true })
  }

  try(user: string, script: string): Promise<CommandResult> {
    return this.#users.try(user, `cd ${this.#directory}\n${script}`)
  }

  run(user: string, script: string): Promise<string> {
    return this.#users.run(user, `cd ${this.#directory}\n${script}`)
  }

  /** Changes or creates a file. Disposing the result undoes that; a new file becomes empty. */
  edit(file: string, change: (text: string) => string): Disposable {
    const path = join(this.#directory, file)
    const before = readFileSync(path, { encoding: 'utf8', flag: 'a+' })
    writeFileSync(path, change(before))
    return { [Symbol.dispose]: () => writeFileSync(path, before) }
  }
}

/** Follows docs/guides/courses.md, up to its last section. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { eventually, ROOT } from './cluster.ts'
import { commandsOf } from './page.ts'

/** Runs lines of bash in the checkout, and returns their output. Rejects if they fail. */
export type Shell = (script: string, input?: string) => Promise<string>

const POINT_AT_CLUSTER = 'eval "$(deploy/quickstart.sh env)"'
/** Maps ports of localhost to those of node1. The guide's own services have 8080 and 8081. */
const PORTS = new Map([...[3000, 5000, 8000, 8001, 8089, 9999].map((port) => [port, port] as const), [8880, 80]])
const TIMEOUT_MS = 180_000

/** Remembers what a terminal would: which node's shell is open, and the variables. */
class Student {
  readonly #shell: Shell
  #nodeShell: string | undefined
  #variables = ''
  #token = ''

  constructor(shell: Shell) {
    this.#shell = shell
  }

  async type(line: string): Promise<string> {
    if (line.startsWith('deploy/quickstart.sh shell ')) this.#nodeShell = line
    else if (line === 'exit') this.#nodeShell = undefined
    else if (line === POINT_AT_CLUSTER) this.#variables = await this.#shell('deploy/quickstart.sh env')
    else if (this.#nodeShell === undefined) return this.#shell(`${this.#variables}${line}`)
    else {
      const output = await this.#shell(this.#nodeShell, line.replace('TOKEN', this.#token))
      this.#token = /--token (\S+) 198\.18\.55\.11:2377/.exec(output)?.[1] ?? this.#token
      return output
    }
    return ''
  }

  /** Waits until all six tasks of `web` run, and none on that node. */
  async awaitTasksLeave(node: string): Promise<void> {
    const list = "docker service ps --filter desired-state=running --format '{{.Node}} {{.CurrentState}}' web"
    const haveLeft = async (): Promise<boolean> => {
      const tasks = await this.type(list)
      return tasks.match(/ Running /g)?.length === 6 && !tasks.includes(node)
    }
    await eventually(`the tasks to leave ${node}`, haveLeft, TIMEOUT_MS)
  }
}

async function assertPortsLeadToFirstNode(student: Student): Promise<void> {
  for (const [local, remote] of PORTS) {
    await student.type(`docker run --detach --name port --publish ${remote}:80 --env TASK=${remote} essaim/demo:1`)
    const page = await student.type(`curl -sf --retry 9 --retry-all-errors http://localhost:${local}/`)
    assert.match(page, new RegExp(`^task ${remote} `))
    await student.type('docker rm --force port')
  }
}

export async function followCourse(shell: Shell): Promise<void> {
  const student = new Student(shell)
  const lines = [...commandsOf(join(ROOT, 'docs/guides/courses.md')).values()].slice(0, -1).flat()
  let output = ''
  for (const line of lines) {
    const printed = await student.type(line)
    output += printed
    if (line.endsWith(' bare'))
      assert.match(printed, /To form a cluster.*\n {2}deploy\/quickstart\.sh shell node1\n\nNext, /)
    if (line.startsWith('curl ')) assert.match(printed, /^task .* on node node\d serves client /)
    if (line.endsWith('drain node2')) await student.awaitTasksLeave('node2')
    if (line.endsWith('stop node3')) await student.awaitTasksLeave('node3')
  }
  assert.match(output, /web\.\d .* node2 +Running.*node3 +Down/s)
  const areReady = async (): Promise<boolean> => (await student.type('docker node ls')).match(/ Ready /g)?.length === 3
  await eventually('three ready nodes', areReady, TIMEOUT_MS)
  await assertPortsLeadToFirstNode(student)
}

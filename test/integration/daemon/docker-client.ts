/** Drives one daemon with docker's own client. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { DOCKER } from '../../kit/cluster.ts'
import type { Daemon } from '../../kit/daemon-under-test.ts'

/**
 * Runs `docker` with the words of `line`, and then `more` as they are. Resolves with the trimmed output, and rejects
 * with the client's message.
 */
export type Docker = (line: string, ...more: readonly string[]) => Promise<string>

export function dockerOf({ socket }: Pick<Daemon, 'socket'>, program = DOCKER): Docker {
  const env = { PATH: process.env['PATH'], DOCKER_CONFIG: '/nonexistent', DOCKER_HOST: `unix://${socket}` }
  return async (line, ...more) =>
    (await promisify(execFile)(program, [...line.split(' '), ...more], { env })).stdout.trim()
}

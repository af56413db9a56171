/** The process that reads one checkout. essaimd limits its time and its memory. */
import { json } from 'node:stream/consumers'
import { messageOf } from '../../../shared/base/errors.ts'
import type { ProjectOrder, ProjectResult } from './contract.ts'
import { readProject } from './read.ts'

/** An error can quote a value of any size. */
const MAX_ERROR_LENGTH = 100_000

const order = (await json(process.stdin)) as ProjectOrder
const result: ProjectResult = await readProject(order).catch((error: unknown) => ({
  error: messageOf(error).slice(0, MAX_ERROR_LENGTH),
}))
process.stdout.write(JSON.stringify(result))

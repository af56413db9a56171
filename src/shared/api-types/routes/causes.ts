/** The cause of a failed task or release. */
import * as z from 'zod/mini'
import { TEXT, type Infer } from './declaration.ts'

/**
 * What an error means, for programs. docs/reference/causes.md lists the codes and their facts. Later versions add
 * codes.
 */
export const Cause = z.object({ Code: TEXT, Facts: z.record(TEXT, z.unknown()) })
export type Cause = Infer<typeof Cause>

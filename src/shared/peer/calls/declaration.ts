/** How a call between nodes is declared. */
import * as z from 'zod/mini'
import type { CallerKind } from '../authorisation.ts'
import { shortenError } from '../frames.ts'

export const NODES: readonly CallerKind[] = ['worker', 'manager']
export const MANAGERS: readonly CallerKind[] = ['manager']

/**
 * `z.object` drops the fields that it does not name. A field that is added later must be optional, because nodes of the
 * previous release do not send it.
 */
export interface CallDeclaration {
  readonly callers: readonly CallerKind[]
  readonly request: z.ZodMiniType
  /** `stream` if raw bytes follow the request. */
  readonly reply: z.ZodMiniType | 'stream'
}

export type CallTable = Readonly<Record<string, CallDeclaration>>

/** Makes a type read-only, and leaves out the unnamed fields of `z.looseObject`. */
type Frozen<T> = T extends readonly unknown[]
  ? { readonly [Key in keyof T]: Frozen<T[Key]> }
  : T extends object
    ? { readonly [Key in keyof T as string extends Key ? (unknown extends T[Key] ? never : Key) : Key]: Frozen<T[Key]> }
    : T
/** The type of the messages that a schema accepts. */
export type MessageOf<Schema> = Frozen<z.output<Schema>>

/**
 * Use this instead of `z.array`. It stops at the first wrong item: zod would keep an error for each of the millions of
 * items that fit into a hostile reply.
 */
export function listOf<Item extends z.ZodMiniType>(item: Item, maxLength = Infinity): z.ZodMiniType<z.output<Item>[]> {
  return z.transform((input: unknown, { issues }) => {
    const items: z.output<Item>[] = []
    if (!Array.isArray(input) || input.length > maxLength) issues.push({ code: 'custom', input })
    else
      for (const each of input) {
        const { success, data, error } = z.safeParse(item, each)
        if (success) items.push(data)
        else {
          issues.push({ code: 'custom', input, path: [items.length, ...(error.issues[0]?.path ?? [])] })
          break
        }
      }
    return items
  })
}

export const NOTHING = z.object({})
/** The id of a node, service, task or volume. */
export const ID = z.string().check(z.regex(/^[\w-]{1,64}$/))
/** A text that becomes part of an error message. It is shortened, because a refusal would hide the error. */
export const ERROR_TEXT = z.pipe(z.string(), z.transform(shortenError))
export const TEXTS = listOf(z.string())

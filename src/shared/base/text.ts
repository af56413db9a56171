/** Turns the bytes of a file that a user has saved into text. */
import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js'
import { invalidArgument } from './errors.ts'

/**
 * Follows a byte order mark, as PowerShell writes it, and otherwise takes UTF-8. Invalid bytes become U+FFFD, because
 * they do no harm in a comment. Source: https://encoding.spec.whatwg.org/#decode
 */
export const decodeText = (bytes: Uint8Array): string => legacyHookDecode(bytes)

/** A carriage return alone ends a line only in a file without line feeds. Elsewhere it may belong to a name. */
export const splitLines = (text: string): readonly string[] => text.split(text.includes('\n') ? /\r?\n/ : '\r')

/** Returns whether `decodeText` has met invalid bytes in this text, or UTF-16 without a byte order mark. */
export const hasInvalidBytes = (text: string): boolean => text.includes('\uFFFD') || text.includes('\0')

/** @param place the file, or `file:line`. The error does not show the text, which may be a password */
export const invalidEncoding = (place: string): Error =>
  invalidArgument('text-encoding', `${place}: a name or value is not UTF-8; save the file as UTF-8`)

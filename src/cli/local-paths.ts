/**
 * Turns names from a reply into paths of this machine. A hostile node or container may have chosen the names, and the
 * links that an earlier copy has left. So a command writes either to a path from its arguments, or to one from here.
 */
import { lstatSync, mkdirSync } from 'node:fs'
import { sep } from 'node:path'
import { failedPrecondition } from '../shared/base/errors.ts'
import { quotePath } from '../shared/tar/rewriter.ts'

/** Windows has a second separator, drives and streams, and drops dots and spaces at the end of a name. */
const WINDOWS_SYNTAX = /[\\:]|[. ]$/
const WINDOWS_DEVICE = /^(con|conin\$|conout\$|prn|aux|nul|com\d|lpt\d) *(\.|$)/i

/** Returns true if the name can only mean one entry of a directory. */
export function isPlainName(name: string, platform = process.platform): boolean {
  if (['', '.', '..'].includes(name) || /[/\0]/.test(name)) return false
  return platform !== 'win32' || !(WINDOWS_SYNTAX.test(name) || WINDOWS_DEVICE.test(name))
}

/**
 * Returns a path below `root` that leads through no link, and creates its parents. The last name may be a link, so the
 * caller must replace it or create it exclusively.
 *
 * @param root a directory that the user has named
 * @param names byte strings, because Linux allows names that are not UTF-8
 * @throws failed-precondition `unsafe-path`
 */
export function preparePathBelow(root: string, names: readonly string[]): Buffer {
  const refusal = (reason: string): Error =>
    failedPrecondition('unsafe-path', `cannot write ${quotePath(names.join('/'))} into ${root}: ${reason}`)
  if (!names.every((name) => isPlainName(name))) throw refusal('the name could lead out of that directory')
  let path = Buffer.from(root)
  for (const [index, name] of names.entries()) {
    path = Buffer.concat([path, Buffer.from(sep + name, 'latin1')])
    if (index === names.length - 1) break
    // Only the file system knows which names are equal: it may ignore case, or normalise Unicode.
    const parent = lstatSync(path, { throwIfNoEntry: false })
    if (parent === undefined) mkdirSync(path)
    else if (!parent.isDirectory()) throw refusal(`${quotePath(name)} is a link or a file`)
  }
  return path
}

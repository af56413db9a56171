/** Resolves `--user` and `--group-add` with the image's /etc/passwd and /etc/group. */
import { invalidArgument } from '../../shared/base/errors.ts'

export interface AccountFiles {
  /** Text of the container's /etc/passwd and /etc/group; empty when it has none. */
  readonly passwd: string
  readonly group: string
}

export interface ResolvedUser {
  readonly uid: number
  readonly gid: number
  readonly additionalGids: readonly number[]
  readonly home: string
}

interface PasswdEntry {
  readonly name: string
  readonly uid: number
  readonly gid: number
  readonly home: string
}

interface GroupEntry {
  readonly name: string
  readonly gid: number
  /** Separated by commas. */
  readonly members: string
}

/** Maximum user and group id, the same as Docker's. */
const MAX_ID = 2 ** 31 - 1
/**
 * Further lines and fields are ignored. Each health check parses the files, and a million lines would take a second.
 */
const MAX_LINES = 32_768
const MAX_FIELDS = 7

/**
 * Resolves a user and its groups.
 *
 * @param user `''`, `name` or `uid`, each optionally followed by `:group` or `:gid`
 * @throws invalid-argument `no-such-user`, `no-such-group`, with Docker's error messages
 */
export function resolveUser(user: string, groupAdd: readonly string[], files: AccountFiles): ResolvedUser {
  const accounts = parsePasswd(files.passwd)
  const groups = parseGroup(files.group)
  const [userPart, groupPart] = splitOnce(user)
  const account = findAccount(userPart, accounts)
  const uid = account?.uid ?? (userPart === '' ? 0 : numericId(userPart))
  if (uid === undefined)
    throw invalidArgument('no-such-user', `unable to find user ${userPart}: no matching entries in passwd file`)
  const gid = groupPart === undefined || groupPart === '' ? (account?.gid ?? 0) : groupId(groupPart, groups)
  // An explicit group replaces the supplementary groups of the account, as in Docker.
  const memberOf =
    account !== undefined && account.name !== '' && !groupPart
      ? groups.filter((group) => `,${group.members},`.includes(`,${account.name},`)).map((group) => group.gid)
      : []
  // The primary group is listed here as well. Otherwise a program could change its primary group and so avoid
  // permissions that are denied to that group.
  const additional = [gid, ...memberOf, ...groupAdd.map((name) => groupId(name, groups))]
  return { uid, gid, additionalGids: [...new Set(additional)], home: account?.home ?? '/' }
}

function splitOnce(user: string): [string, string | undefined] {
  const colon = user.indexOf(':')
  return colon < 0 ? [user, undefined] : [user.slice(0, colon), user.slice(colon + 1)]
}

function findAccount(name: string, accounts: readonly PasswdEntry[]): PasswdEntry | undefined {
  if (name === '') return accounts.find((entry) => entry.uid === 0)
  const id = numericId(name)
  // A number is never a name. Otherwise an image could make `--user 1000` root with an account that is named 1000.
  return accounts.find((entry) => (id === undefined ? entry.name === name : entry.uid === id))
}

function groupId(name: string, groups: readonly GroupEntry[]): number {
  const gid = numericId(name) ?? groups.find((group) => group.name === name)?.gid
  if (gid === undefined)
    throw invalidArgument('no-such-group', `unable to find group ${name}: no matching entries in group file`)
  return gid
}

function numericId(text: string): number | undefined {
  if (!/^\d+$/.test(text)) return undefined
  const id = Number(text)
  if (id > MAX_ID) throw invalidArgument('bad-user-id', 'uids and gids must be in range 0-2147483647')
  return id
}

function parsePasswd(text: string): readonly PasswdEntry[] {
  return parseEntries(text, 4).map((fields) => ({
    name: fields[0] ?? '',
    uid: Number(fields[2]),
    gid: Number(fields[3]),
    home: fields[5] || '/',
  }))
}

function parseGroup(text: string): readonly GroupEntry[] {
  return parseEntries(text, 3).map((fields) => ({
    name: fields[0] ?? '',
    gid: Number(fields[2]),
    members: fields[3] ?? '',
  }))
}

/** Skips lines with invalid ids. The runtimes cut ids to 32 bits, so that 4294967296 would be root. */
function parseEntries(text: string, fieldCount: number): readonly (readonly string[])[] {
  return text
    .split('\n', MAX_LINES)
    .map((line) => line.trim().split(':', MAX_FIELDS))
    .filter((fields) => fields.length >= fieldCount && fields.slice(2, fieldCount).every(isId))
}

const isId = (text: string): boolean => /^\d+$/.test(text) && Number(text) <= MAX_ID

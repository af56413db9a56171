/** Finds the owner that `--chown` gives to files, and that USER gives to the directories of a WORKDIR. */
import { readAccounts, withRoot, type Owner } from '../../runtime/tree/index.ts'
import type { BuildReporter } from './reporter.ts'

export const ROOT: Owner = { uid: 0, gid: 0 }

/**
 * Parses `user[:group]`: numbers, or names from the tree's own files. Without a group, a name has its primary group,
 * and a number the same number. As in BuildKit, an unknown name is left out. It causes a warning.
 *
 * @returns undefined for ''
 */
export async function resolveOwner(tree: string, text: string, reporter: BuildReporter): Promise<Owner | undefined> {
  if (text === '') return undefined
  const [userName = '', groupName = ''] = text.split(':')
  const { passwd, group } = withRoot(tree, readAccounts)
  const user = findIds(passwd, userName || 'root')
  const [uid = 0, primaryGid = 0] = user ?? []
  const named = groupName === '' ? [primaryGid] : findIds(group, groupName)
  const gid = named?.[0] ?? primaryGid
  if (user === undefined || named === undefined)
    await reporter.warn(`the image has no user or group for "${text}", so the files belong to ${uid}:${gid}`)
  return { uid, gid }
}

const isNumber = (text: string): boolean => /^\d+$/.test(text)

/** Returns the numbers in the third and fourth field of a name's line in /etc/passwd or /etc/group. */
function findIds(table: string, name: string): readonly number[] | undefined {
  if (name === 'root') return [0, 0]
  if (isNumber(name)) return [Number(name), Number(name)]
  const line = table.split('\n').find((each) => each.startsWith(`${name}:`))
  return line?.split(':').slice(2, 4).filter(isNumber).map(Number)
}

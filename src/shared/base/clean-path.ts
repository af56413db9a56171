/** Normalises POSIX paths without `node:path`, for pure directories and the dashboard. Links are not considered. */

/** Returns the names of a path: `./a//b/../c/` has `a` and `c`. A `..` at the top is dropped. */
export function splitCleanPath(path: string): readonly string[] {
  const names: string[] = []
  for (const name of path.split('/')) {
    if (name === '..') names.pop()
    else if (name !== '' && name !== '.') names.push(name)
  }
  return names
}

/** Returns an absolute path without `.` and `..`. A relative path is resolved from `base`. */
export const resolvePath = (base: string, path: string): string =>
  `/${splitCleanPath(path.startsWith('/') ? path : `${base}/${path}`).join('/')}`

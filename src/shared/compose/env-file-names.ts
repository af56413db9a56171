/** Recognises env files by their paths. The client and the leader both keep them out of mounted directories. Pure. */

/** On a service: what the user has chosen for the env files of its read-only directories, as in `.=skip,./api=ship`. */
export const ENV_CHOICES_LABEL = 'essaim.untracked'

/** `.env`, `.env.production`, `.envrc` and `db.env`. */
const ENV_FILE = /(?:\/\.env(?:rc|~|[._-][^/]*)|\.env)$/
const ENV_TEMPLATE = /[._/-](?:example|sample|template|dist)(?:\.env)?$/
const DEPENDENCIES = /(?:^|\/)(?:node_modules|vendor|\.?venv)(?:\/|$)/

/**
 * @param path absolute
 * @param known the env files that the project reads, which may have any name
 */
export const isEnvFile = (path: string, known: readonly string[]): boolean =>
  known.includes(path) || (ENV_FILE.test(path) && !ENV_TEMPLATE.test(path))

/** Returns true for a relative path in installed packages, whose files are not the user's. */
export const isDependency = (path: string): boolean => DEPENDENCIES.test(path)

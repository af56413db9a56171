/** How users ask for a new major version of PostgreSQL. */

/** The consent that `--upgrade-database` adds to the `Confirmed` list of a release. */
export const UPGRADE_DATABASE = 'upgrade-database'

/** With `true` on a service, its image may start on the files of another major version. */
export const SELF_UPGRADE_LABEL = 'essaim.database.upgrades-itself'

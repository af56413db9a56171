/**
 * The users, and groups, of the programs that essaimd starts without root's privileges. Neither Debian nor systemd
 * gives out the ids 65520 to 65533, and they also exist in a machine that is itself a container.
 */
export const OWN_USERS = {
  proxy: 65_521,
  /** Runs git, and reads the Compose files of a checkout. */
  git: 65_522,
  backup: 65_523,
  /** Programs that only convert their input, such as xz. */
  parser: 65_524,
  /** Copies files for containers outside contained stacks. */
  copier: 65_525,
} as const

/** The commit of the oldest release from which a cluster can be upgraded. See docs/guides/upgrade.md. */
export const PREVIOUS_COMMIT = '7b5e4130'

/** The commit of the oldest release from which a running cluster can be upgraded. See docs/guides/upgrade.md. */
export const PREVIOUS_COMMIT = '5652e4fb'

/** The commit of the first build that users got, which has version 0.1.0. */
export const FIRST_COMMIT = '4d60e306'

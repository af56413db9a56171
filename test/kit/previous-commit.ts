/** The oldest commit from which a cluster can be upgraded. */
export const PREVIOUS_COMMIT = 'dad350c8'

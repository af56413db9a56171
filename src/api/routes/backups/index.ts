/** The routes for backups, and for the history of a volume. */
export {}

/**
 * The `essaim` command. It reaches a cluster only through the Engine API, and also runs on macOS and Windows.
 *
 * `main.ts` starts it, and `commands/` declares the commands. `compose/` has Docker Compose's commands, as a thin layer
 * over `stack/`. `migrate/` moves stacks and their data from Docker (docs/design/migration.md).
 */
export {}

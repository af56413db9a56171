/**
 * Turns Compose files into the specs of a stack. Pure: files and variables are passed in.
 *
 * `load.ts` reads and merges the files, and `schema.ts` parses them into a typed project. `unsupported.ts` refuses what
 * a cluster cannot do. `rewrites.ts` replaces the keys that only Compose has, and `stack.ts` converts the result. "Add
 * a Compose key" in HACKING.md follows one key through these steps.
 */
export {}

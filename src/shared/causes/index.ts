/**
 * Why a task, a release or a node has failed: a code with facts, and the sentence for each code. Pure.
 *
 * Code decides by the cause, and never by the text of an error. Begin with `task-codes.ts`. docs/reference/causes.md
 * lists the codes for users.
 */
export {}

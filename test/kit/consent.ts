/** Accepts the risks of a release as a script does: with the token that the refusal prints. */
import assert from 'node:assert/strict'

export function findToken(refusal: string): string {
  return /--confirm ([0-9a-f]{24})\b/.exec(refusal)?.[1] ?? assert.fail(`no token in: ${refusal}`)
}

/**
 * Returns a shell command that runs `command`, and then the command that its refusal prints. It fails without a
 * refusal.
 */
export function withConsent(command: string): string {
  return `eval "$({ ${command} || true; } 2>&1 | grep '^  essaim .* --confirm ' || echo 'echo nothing was asked >&2; false')"`
}

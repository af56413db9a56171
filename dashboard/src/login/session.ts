/** The session's token. It is in `localStorage`, which, unlike cookies, other ports of this host do not share. */
import type { LoginReply, LoginRequest } from '../../../src/api-types/dashboard.ts'

const KEY = 'essaim-session'
const listeners = new Set<(reason: string) => void>()

/** Returns '' if nobody has logged in. */
export const readToken = (): string => localStorage.getItem(KEY) ?? ''

/** Exchanges the code of a link for a session. Rejects with the reason. */
export async function logIn(Code: string): Promise<void> {
  const response = await fetch('/login', {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify({ Code } satisfies LoginRequest),
  })
  const { Token, message } = (await response.json().catch(() => ({}))) as Partial<LoginReply & { message: string }>
  if (Token === undefined) throw new Error(message ?? 'the cluster does not answer')
  localStorage.setItem(KEY, Token)
}

/** Ends the session on the server if it answers, and in this browser in any case. */
export async function logOut(): Promise<void> {
  const token = readToken()
  await fetch('/logout', { method: 'POST', headers: { Authorization: `Bearer ${token}` } }).catch(() => undefined)
  endSession(token, '')
}

/** Forgets a token, unless a newer login has replaced it. */
export function endSession(token: string, reason: string): void {
  if (![token, ''].includes(readToken())) return
  localStorage.removeItem(KEY)
  for (const listener of listeners) listener(reason)
}

export function onSessionEnd(listener: (reason: string) => void): void {
  listeners.add(listener)
}

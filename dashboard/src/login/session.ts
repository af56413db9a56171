/** The session's token. It is in `localStorage`, which, unlike cookies, other ports of this host do not share. */
import type { LoginReply, LoginRequest } from '../../../src/shared/api-types/dashboard.ts'

const KEY = 'essaim-session'
const listeners = new Set<(reason: string) => void>()

/** Returns '' if nobody has logged in. */
export const readToken = (): string => localStorage.getItem(KEY) ?? ''

/** Empties this tab's `sessionStorage` unless it is of the current session. Unsaved edits may contain passwords. */
function forgetOtherSessions(): void {
  const token = readToken()
  if (sessionStorage.getItem(KEY) === token) return
  sessionStorage.clear()
  if (token !== '') sessionStorage.setItem(KEY, token)
}

forgetOtherSessions()
// Another tab has logged in or out.
addEventListener('storage', forgetOtherSessions)

async function post<Reply>(path: string, body: object): Promise<Reply> {
  const headers = { 'Content-Type': 'application/json' }
  const response = await fetch(path, { method: 'POST', headers, body: JSON.stringify(body) })
  const reply = (await response.json().catch(() => undefined)) as (Reply & { message?: string }) | undefined
  if (!response.ok || reply === undefined) throw new Error(reply?.message ?? 'the cluster does not respond')
  return reply
}

/** Exchanges the code of a link, or the response of a passkey, for a session. Rejects with the reason. */
export async function logIn(request: LoginRequest): Promise<void> {
  localStorage.setItem(KEY, (await post<LoginReply>('/login', request)).Token)
  forgetOtherSessions()
}

/** Only the team's dashboard has passkeys. They need Safari 18.4, Chrome 129 or Firefox 119. */
export const hasPasskeys =
  location.protocol === 'https:' &&
  'PublicKeyCredential' in window &&
  'parseRequestOptionsFromJSON' in PublicKeyCredential

export async function logInWithPasskey(): Promise<void> {
  const options = await post<PublicKeyCredentialRequestOptionsJSON>('/login/options', {})
  const publicKey = PublicKeyCredential.parseRequestOptionsFromJSON(options)
  await logIn({ Passkey: JSON.stringify(await navigator.credentials.get({ publicKey }).catch(explainPasskeyError)) })
}

/** Browsers give one vague error for most reasons, so that a page cannot probe for passkeys. */
export function explainPasskeyError(error: Error): never {
  if (error.name === 'InvalidStateError') throw new Error('this device already has a passkey for your user')
  if (error.name !== 'NotAllowedError') throw error
  throw new Error('the browser has used no passkey. It may have none for this site, or not trust its certificate')
}

/** Ends the session on the server if it responds, and in this browser in any case. */
export async function logOut(): Promise<void> {
  const token = readToken()
  await fetch('/logout', { method: 'POST', headers: { Authorization: `Bearer ${token}` } }).catch(() => undefined)
  endSession(token, '')
}

/** Forgets a token, unless a newer login has replaced it. */
export function endSession(token: string, reason: string): void {
  if (![token, ''].includes(readToken())) return
  localStorage.removeItem(KEY)
  forgetOtherSessions()
  for (const listener of listeners) listener(reason)
}

export function onSessionEnd(listener: (reason: string) => void): void {
  listeners.add(listener)
}

/** Logs in with the code of a link, and then shows the dashboard. */
import { render } from 'preact'
import { LOGIN_FRAGMENT } from '../../src/shared/api-types/dashboard.ts'
import { messageOf } from '../../src/shared/base/errors.ts'
import { api } from './api.ts'
import { App } from './app/app.tsx'
import { LoggedOut } from './login/logged-out.tsx'
import { ReplaceSession } from './login/replace-session.tsx'
import { hasPasskeys, logIn, onSessionEnd, readToken } from './login/session.ts'
import { showToast } from './ui/index.ts'

const root = document.getElementById('root') as HTMLElement

/** Returns why the link has failed, or ''. */
async function followLink(): Promise<string> {
  if (!location.hash.startsWith(LOGIN_FRAGMENT)) return ''
  const code = location.hash.slice(LOGIN_FRAGMENT.length)
  history.replaceState(null, '', '#/')
  return (await mayReplaceSession()) ? logIn({ Code: code }).then(suggestPasskey, messageOf) : ''
}

function suggestPasskey(): string {
  if (hasPasskeys) showToast('Add a passkey under Settings, and you need no link the next time.')
  return ''
}

/** All links of `essaim dashboard` on loopback are for the same user. */
async function mayReplaceSession(): Promise<boolean> {
  if (location.protocol !== 'https:' || readToken() === '') return true
  // This forgets the token if its session has ended.
  await api.call('GET /whoami').catch(() => undefined)
  return readToken() === '' || new Promise((resolve) => render(<ReplaceSession onAnswer={resolve} />, root))
}

onSessionEnd((reason) => render(<LoggedOut reason={reason} />, root))
// A link that is pasted into an open tab changes only the fragment. The page must not keep the data of another user.
addEventListener('hashchange', () => {
  if (location.hash.startsWith(LOGIN_FRAGMENT)) location.reload()
})
void followLink().then((reason) => render(readToken() === '' ? <LoggedOut reason={reason} /> : <App />, root))

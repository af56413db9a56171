import { useState } from 'preact/hooks'
import { messageOf } from '../../../src/shared/base/errors.ts'
import { Command, formatSentence, Notice, Toast } from '../ui/index.ts'
import { hasPasskeys, logInWithPasskey } from './session.ts'
import './login.css'

/** Tells a visitor without a session how to get a link. */
export function LoggedOut(props: { readonly reason: string }) {
  const [failure, setFailure] = useState('')
  const reason = failure || props.reason
  // The page must not keep the data of another user.
  const tryPasskey = (): void =>
    void logInWithPasskey().then(
      () => location.reload(),
      (error: unknown) => setFailure(messageOf(error)),
    )
  const isTeam = location.protocol === 'https:'
  return (
    <main class="login column">
      <h1>Log in to Essaim</h1>
      {reason !== '' && (
        <div role="alert">
          <Notice tone="warning">{formatSentence(reason)}</Notice>
        </div>
      )}
      {hasPasskeys && (
        <button type="button" class="button primary" onClick={tryPasskey}>
          Log in with a passkey
        </button>
      )}
      <p>
        {isTeam
          ? 'There is no password. Without a passkey, ask an admin for a link, or run this command and open the link that it prints:'
          : 'Each link works once. For a new one, press Enter in the terminal that runs this command:'}
      </p>
      <Command command={isTeam ? 'essaim dashboard link' : 'essaim dashboard'} />
      <Toast />
    </main>
  )
}

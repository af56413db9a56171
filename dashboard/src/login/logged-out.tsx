import { Command, formatSentence, Notice, Toast } from '../ui/index.ts'
import './login.css'

/** Tells a visitor without a session how to get a link. */
export function LoggedOut({ reason }: { readonly reason: string }) {
  const isTeam = location.protocol === 'https:'
  return (
    <main class="login column">
      <h1>Log in to Essaim</h1>
      {reason !== '' && (
        <div role="alert">
          <Notice tone="warning">{formatSentence(reason)}</Notice>
        </div>
      )}
      <p>
        {isTeam
          ? 'There is no password. Ask an admin for a link, or run this command and open the link that it prints:'
          : 'Each link works once. For a new one, press Enter in the terminal that runs this command:'}
      </p>
      <Command command={isTeam ? 'essaim dashboard link' : 'essaim dashboard'} />
      <Toast />
    </main>
  )
}

import './logged-out.css'

/** Tells a visitor without a session how to get a link. */
export function LoggedOut({ reason }: { readonly reason: string }) {
  return (
    <main class="logged-out">
      <h1>Log in to Essaim</h1>
      {reason !== '' && <p role="alert">{reason.charAt(0).toUpperCase() + reason.slice(1)}.</p>}
      {location.protocol === 'https:' ? (
        <>
          <p>There is no password. Run this command, and open the link that it prints:</p>
          <pre>essaim dashboard link</pre>
          <p>If you do not have the command, ask an admin for a link.</p>
        </>
      ) : (
        <>
          <p>Each link works once. For a new one, press Enter in the terminal that runs this command:</p>
          <pre>essaim dashboard</pre>
        </>
      )}
    </main>
  )
}

import { Notice } from '../ui/index.ts'
import './login.css'

/** Anybody who is a user can send a link. Without this question, the visitor would work in that user's session. */
export function ReplaceSession({ onAnswer }: { readonly onAnswer: (replaces: boolean) => void }) {
  return (
    <main class="login column">
      <h1>Replace your session?</h1>
      <Notice tone="warning">
        You are already logged in. This link logs you in as the user for whom it was made. Use it only if you have asked
        for it.
      </Notice>
      <div class="row">
        <button type="button" class="primary" onClick={() => onAnswer(false)}>
          Stay logged in
        </button>
        <button type="button" onClick={() => onAnswer(true)}>
          Use the link
        </button>
      </div>
    </main>
  )
}

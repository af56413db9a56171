import { Store, useStore } from '../data/store.ts'

const SHOWN_MS = 6_000
const message = new Store('')
let timer: ReturnType<typeof setTimeout> | undefined

/** Confirms an action with a sentence that disappears by itself. Errors belong where they stay visible. */
export function showToast(text: string): void {
  message.set(text)
  clearTimeout(timer)
  timer = setTimeout(() => message.set(''), SHOWN_MS)
}

export function Toast() {
  const text = useStore(message)
  return (
    <div class="toast" role="status">
      {text && <p>{text}</p>}
    </div>
  )
}

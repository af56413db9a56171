/** Text that people copy. */
import { useState } from 'preact/hooks'
import { formatCommand } from '../../../src/shared/syntax/shell.ts'
import { Icon } from './icon.tsx'
import { showToast } from './toast.tsx'

const CONFIRMED_MS = 2_000

export function CopyButton({ text, label }: { readonly text: string; readonly label: string }) {
  const [isCopied, setCopied] = useState(false)
  const copy = async (): Promise<void> => {
    try {
      await navigator.clipboard.writeText(text)
      setCopied(true)
      setTimeout(() => setCopied(false), CONFIRMED_MS)
    } catch {
      showToast('The browser does not allow copying. Select the text instead.')
    }
  }
  return (
    <button
      type="button"
      class="button quiet small"
      aria-label={isCopied ? 'Copied' : label}
      title={label}
      onClick={() => void copy()}
    >
      <Icon name={isCopied ? 'check' : 'copy'} />
    </button>
  )
}

/** Shows code whose lines break between words. A browser would also break them within `--flag`. */
export function Words({ text }: { readonly text: string }) {
  return (
    <code>
      {text.split(/(--?\w[\w-]{0,24})/).map((part, index) => (index % 2 ? <span class="number">{part}</span> : part))}
    </code>
  )
}

/** Shows a command line. Pass a list of words if it contains a name: they are quoted for the shell. */
export function Command({ command }: { readonly command: string | readonly string[] }) {
  const text = typeof command === 'string' ? command : formatCommand(command)
  return (
    <div class="command">
      <Words text={text} />
      <CopyButton text={text} label="Copy the command" />
    </div>
  )
}

/** Shows an id or an address. `shown` is a shorter form of it. */
export function Copyable({ text, shown = text }: { readonly text: string; readonly shown?: string }) {
  return (
    <span class="copyable">
      <code>{shown}</code>
      <CopyButton text={text} label={`Copy ${shown}`} />
    </span>
  )
}

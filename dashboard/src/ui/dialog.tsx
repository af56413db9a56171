/** Dialogs. The parameter `action` of the URL says which one is open, so that links and Ctrl+K can open them. */
import type { ComponentChildren } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import type { UserRole } from '../../../src/shared/api-types/users.ts'
import { messageOf } from '../../../src/shared/base/errors.ts'
import { closeDialog, setParams } from '../app/router.ts'
import { refresh } from '../data/live.ts'
import { useMay } from '../data/user.ts'
import { Command } from './command.tsx'
import { formatSentence } from './format.ts'
import { Notice } from './state.tsx'
import { showToast } from './toast.tsx'

interface ActionButtonProps {
  readonly action: string
  /** Becomes the parameter `target`, for an action on one row of a table. */
  readonly target?: string
  /** Users with a lower role do not see the button. */
  readonly role: UserRole
  /** The stack in which the user needs the role. Default: the page's stack. */
  readonly stack?: string | undefined
  /** Further classes: `primary`, `quiet`, `small`. */
  readonly class?: string
  readonly children: ComponentChildren
}

/** Shows a button that sets the parameter `action`. */
export function ActionButton({ action, target, role, stack, class: classes = '', children }: ActionButtonProps) {
  if (!useMay(role, stack)) return null
  return (
    <button type="button" class={`button ${classes}`} onClick={() => setParams({ action, target })}>
      {children}
    </button>
  )
}

interface DialogProps {
  readonly title: string
  readonly wide?: boolean
  /** By default, removes `action` and `target` from the URL. */
  readonly onClose?: () => void
  readonly children?: ComponentChildren
}

/** Opens a `<dialog>` while the component is shown. Closing it gives the focus back to where it was. */
export function useModal() {
  const dialog = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => {
    const element = dialog.current
    element?.showModal()
    // Without a field, the browser would choose the first button, which copies the command.
    if (element?.querySelector('input, select, textarea') === null) element.focus()
    return () => element?.close()
  }, [])
  return dialog
}

export function Dialog({ title, wide, onClose = closeDialog, children }: DialogProps) {
  return (
    <dialog ref={useModal()} tabIndex={-1} class={`dialog ${wide ? 'wide' : ''}`} aria-label={title} onCancel={onClose}>
      <div class="column">
        <h2>{title}</h2>
        {children}
      </div>
    </dialog>
  )
}

interface ActionDialogProps extends DialogProps {
  /** The command line that does the same, if there is one. */
  readonly command?: string | readonly string[]
  /** The text of the button: a verb. */
  readonly confirm: string
  /** Describes the loss that the action causes. If set, the button is red. */
  readonly loses?: ComponentChildren
  readonly disabled?: boolean
  /** Does it. If the result is a string, it is shown as a confirmation. An error keeps the dialog open. */
  readonly run: () => Promise<unknown>
}

/** Asks before an action, with the fields in `children`, and shows the equivalent command. */
export function ActionDialog({ command, confirm, loses, disabled, run, children, ...dialog }: ActionDialogProps) {
  const { onClose = closeDialog } = dialog
  const { busy, error, submit } = useSubmit(run, onClose)
  return (
    <Dialog {...dialog}>
      <form class="column" onSubmit={submit}>
        {children}
        {loses && <Notice tone="warning">{loses}</Notice>}
        {command && (
          <div class="field">
            <span class="muted">The same in a terminal</span>
            <Command command={command} />
          </div>
        )}
        {error && (
          <div role="alert">
            <Notice tone="danger">{error}</Notice>
          </div>
        )}
        <div class="row dialog-buttons">
          <button type="button" class="button" onClick={onClose}>
            {busy ? 'Close' : 'Cancel'}
          </button>
          <button class={`button ${loses ? 'destructive' : 'primary'}`} disabled={busy || disabled}>
            {busy ? 'Working…' : confirm}
          </button>
        </div>
      </form>
    </Dialog>
  )
}

/** Runs an action. If the user has closed its dialog in the meantime, the outcome becomes a toast. */
function useSubmit(run: () => Promise<unknown>, onDone: () => void) {
  const [{ busy, error }, setState] = useState({ busy: false, error: '' })
  const isOpen = useRef(true)
  useLayoutEffect(() => () => void (isOpen.current = false), [])
  const act = async (): Promise<void> => {
    setState({ busy: true, error: '' })
    try {
      const outcome = await run()
      if (typeof outcome === 'string') showToast(outcome)
      setState({ busy: false, error: '' })
      if (isOpen.current) onDone()
    } catch (failure) {
      const text = formatSentence(messageOf(failure))
      if (isOpen.current) setState({ busy: false, error: text })
      else showToast(text)
    }
    refresh()
  }
  const submit = (event: Event): void => {
    event.preventDefault()
    void act()
  }
  return { busy, error, submit }
}

interface FieldProps {
  readonly label: string
  readonly hint?: ComponentChildren
  /** One `input`, `select` or `textarea`. */
  readonly children: ComponentChildren
}

export function Field({ label, hint, children }: FieldProps) {
  return (
    <label class="field">
      <span>{label}</span>
      {children}
      {hint && <span class="muted small">{hint}</span>}
    </label>
  )
}

/** The editor of Compose files. */
import { defaultKeymap, history, historyKeymap } from '@codemirror/commands'
import { yaml } from '@codemirror/lang-yaml'
import { HighlightStyle, syntaxHighlighting } from '@codemirror/language'
import { setDiagnostics } from '@codemirror/lint'
import { EditorView, keymap, lineNumbers, placeholder } from '@codemirror/view'
import { tags } from '@lezer/highlight'
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks'
import type { Mistake } from './draft.ts'

const EXTENSIONS = [
  lineNumbers(),
  history(),
  // Tab is not bound, so that it leaves the editor.
  keymap.of([...defaultKeymap, ...historyKeymap]),
  yaml(),
  placeholder('Paste a Compose file, or drop it here.'),
  EditorView.lineWrapping,
  EditorView.contentAttributes.of({ 'aria-label': 'Compose file', tabindex: '0' }),
  // The form around the editor takes dropped files.
  EditorView.domEventHandlers({ drop: ({ dataTransfer }) => (dataTransfer?.files.length ?? 0) > 0 }),
  syntaxHighlighting(
    HighlightStyle.define([
      { tag: tags.propertyName, color: 'var(--accent-text)' },
      { tag: [tags.comment, tags.punctuation], color: 'var(--muted)' },
    ]),
  ),
  EditorView.theme({
    '&.cm-focused': { outline: 'none' },
    '.cm-scroller': { fontFamily: 'var(--mono)', lineHeight: '1.6', maxHeight: 'max(22rem, 65dvh)', overflow: 'auto' },
    '.cm-content': { minHeight: '22rem', padding: 'var(--space-3) 0', caretColor: 'var(--ink) !important' },
    '.cm-gutters': { background: 'none', color: 'var(--muted)', border: 'none', padding: '0 var(--space-2)' },
    '.cm-placeholder': { color: 'var(--muted)' },
    '.cm-lintRange-error': { background: 'var(--danger-soft)', textDecoration: 'underline wavy var(--danger)' },
    '.cm-tooltip': { background: 'var(--surface)', border: '1px solid var(--line-strong)' },
  }),
]

interface EditorProps {
  readonly text: string
  readonly mistake: Mistake | undefined
  readonly onChange: (text: string) => void
}

export function Editor({ text, mistake, onChange }: EditorProps) {
  const host = useRef<HTMLDivElement>(null)
  const view = useRef<EditorView>(null)
  const notify = useRef(onChange)
  notify.current = onChange
  const isReplacing = useRef(false)
  useLayoutEffect(() => {
    // In a shadow root, CodeMirror sets its styles without a <style>, which the Content-Security-Policy would block.
    const root = host.current?.attachShadow({ mode: 'open' })
    const listener = EditorView.updateListener.of(({ docChanged, state }) => {
      if (docChanged && !isReplacing.current) notify.current(state.doc.toString())
    })
    view.current = new EditorView({
      ...(root && { root, parent: root }),
      doc: text,
      extensions: [EXTENSIONS, listener],
    })
    return () => view.current?.destroy()
  }, [])
  useLayoutEffect(() => {
    const doc = view.current?.state.doc
    if (doc === undefined || doc.toString() === text) return
    // This is no edit by the user, even if CodeMirror changes the line endings.
    isReplacing.current = true
    view.current?.dispatch({ changes: { from: 0, to: doc.length, insert: text } })
    isReplacing.current = false
  }, [text])
  useEffect(() => {
    if (view.current) markMistake(view.current, mistake)
  }, [mistake])
  return <div class="editor" ref={host} />
}

function markMistake(view: EditorView, mistake: Mistake | undefined): void {
  const { doc } = view.state
  const line = mistake?.line === undefined ? undefined : doc.line(Math.min(mistake.line, doc.lines))
  const from = line ? line.to - line.text.trimStart().length : 0
  const marks = line && mistake ? [{ from, to: line.to, severity: 'error', message: mistake.message } as const] : []
  view.dispatch(setDiagnostics(view.state, marks))
}

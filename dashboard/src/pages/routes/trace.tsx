import { useEffect, useState } from 'preact/hooks'
import { useParam } from '../../app/router.ts'
import { refresh, useLive } from '../../data/live.ts'
import { Advice, Command, Loaded, Section, State } from '../../ui/index.ts'

/** The end of a task's name. Its slot identifies it well enough. */
const TASK_ID = /(?<=^\S+\.\d+)\.[a-z0-9]{25}\b/

const TONES = { ok: 'ok', warning: 'warning', failed: 'danger' } as const

/** Explains step by step what the proxy would do with a request. No application gets the request. */
export function Trace() {
  const [url, setUrl] = useParam('url')
  const [typed, setTyped] = useState(url)
  useEffect(() => setTyped(url), [url])
  const whole = url.includes('://') ? url : `https://${url}`
  const live = useLive(url === '' ? undefined : 'GET /http/trace', { query: { url: whole } })
  const submit = (event: Event): void => {
    event.preventDefault()
    if (typed.trim() === url) refresh()
    else setUrl(typed.trim())
  }
  return (
    <Section title="Trace a URL" summary="Follow a request from its domain to a task, and see where it would fail.">
      <form class="routes-form" onSubmit={submit}>
        <input
          aria-label="URL"
          inputMode="url"
          autocapitalize="off"
          spellcheck={false}
          placeholder="https://shop.example.org/cart"
          value={typed}
          onInput={({ currentTarget }) => setTyped(currentTarget.value)}
        />
        <button class="button primary">Trace</button>
      </form>
      {url !== '' && (
        <Loaded live={live}>
          {(steps) => (
            <>
              <ol class="routes-steps" aria-label="Steps of the request">
                {steps.map(({ Step, Result, Detail }) => (
                  <li>
                    <State tone={TONES[Result]}>
                      {Step}
                      <span class="visually-hidden">: {Result}</span>
                    </State>
                    <span class="routes-text">
                      <Advice text={Detail.replace(TASK_ID, '')} />
                    </span>
                  </li>
                ))}
              </ol>
              <Command command={['essaim', 'http', 'trace', whole]} />
            </>
          )}
        </Loaded>
      )}
    </Section>
  )
}

/** The frame around all pages: navigation, search, and the state of the connection. */
import '../styles/base.css'
import '../ui/ui.css'
import './app.css'
import type { ComponentType } from 'preact'
import { useEffect, useErrorBoundary, useRef, useState } from 'preact/hooks'
import { messageOf } from '../../../src/shared/base/errors.ts'
import { useStatus } from '../data/cluster.ts'
import { connection, keepConnected } from '../data/connection.ts'
import { useStore } from '../data/store.ts'
import { Empty, formatTime, Notice, Page, Toast } from '../ui/index.ts'
import { PAGES, type PageEntry } from './pages.ts'
import { Palette } from './palette.tsx'
import { href, useRoute, type PageProps } from './router.ts'
import { Sidebar } from './sidebar.tsx'

export function App() {
  const { page, name } = useRoute()
  const [isSearching, setSearching] = useState(false)
  const isLost = useStore(connection).state === 'lost'
  const main = useRef<HTMLElement>(null)
  useEffect(keepConnected, [])
  useEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      // The terminal and the editor have their own use for this key.
      if (event.key !== 'k' || !(event.ctrlKey || event.metaKey) || event.defaultPrevented) return
      event.preventDefault()
      setSearching(true)
    }
    addEventListener('keydown', onKey)
    return () => removeEventListener('keydown', onKey)
  }, [])
  useEffect(() => {
    main.current?.focus({ preventScroll: true })
    scrollTo(0, 0)
  }, [page, name])
  const entry = PAGES.find((each) => each.page === page)
  return (
    <div class="frame">
      <Sidebar onSearch={() => setSearching(true)} />
      <main ref={main} tabIndex={-1} class={isLost ? 'old' : ''}>
        <Banner />
        {entry ? <LazyPage key={`${page}/${name}`} entry={entry} name={name} /> : <NotFound />}
        <Toast />
      </main>
      {isSearching && <Palette onClose={() => setSearching(false)} />}
    </div>
  )
}

function Banner() {
  const current = useStore(connection)
  const { data, error, loadedAtMs } = useStatus()
  const hasMajority = data?.HasMajority ?? true
  return (
    <div class="banner" role="status">
      {current.state === 'lost' ? (
        <Notice tone="warning">
          <strong>The connection to the cluster is lost.</strong> What you see is the state of{' '}
          {formatTime(current.sinceMs)}. Trying again…
        </Notice>
      ) : error && loadedAtMs !== undefined ? (
        <Notice tone="warning">
          <strong>The manager does not respond:</strong> {error.message}. What you see may be the state of{' '}
          {formatTime(loadedAtMs)}. Trying again…
        </Notice>
      ) : (
        !hasMajority && (
          <Notice tone="danger">
            <strong>The managers have no majority.</strong> Containers keep running, but nothing can be changed, and
            what you see may be old.
          </Notice>
        )
      )}
    </div>
  )
}

const loaded = new Map<PageEntry, ComponentType<PageProps>>()

function LazyPage({ entry, name }: PageProps & { readonly entry: PageEntry }) {
  const [, render] = useState({})
  const [loadError, setLoadError] = useState<unknown>()
  const renderError: unknown = useErrorBoundary()[0]
  useEffect(() => {
    entry.load().then((component) => {
      loaded.set(entry, component)
      render({})
    }, setLoadError)
  }, [entry])
  const error = loadError ?? renderError
  if (error) {
    const reload = (
      <button type="button" class="button" onClick={() => location.reload()}>
        Reload
      </button>
    )
    return (
      <Page title={entry.title}>
        <Notice tone="danger" action={reload}>
          This page cannot be shown: {messageOf(error)}
        </Notice>
      </Page>
    )
  }
  const Component = loaded.get(entry)
  return Component ? <Component name={name} /> : <p class="loading">Loading…</p>
}

function NotFound() {
  return (
    <Page title="Not found">
      <Empty title="There is no such page">
        Press Ctrl+K to search, or go to the <a href={href('')}>overview</a>.
      </Empty>
    </Page>
  )
}

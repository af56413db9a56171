/** The structure of a page: its head, tabs and sections. */
import { Fragment, type ComponentChildren } from 'preact'
import { useEffect } from 'preact/hooks'
import { PageStack } from '../data/user.ts'
import { href, useRoute } from '../app/router.ts'

interface HeadProps {
  readonly title: string
  /** A sentence that answers the question of the page or section. */
  readonly summary?: ComponentChildren
  /** Buttons and filters. */
  readonly actions?: ComponentChildren
  readonly children?: ComponentChildren
}

interface PageProps extends HeadProps {
  /** Links to the pages above this one. */
  readonly parents?: readonly (readonly [title: string, url: string])[]
  /** The stack whose role decides which actions the page shows. */
  readonly stack?: string | undefined
}

export function Page({ title, summary, actions, parents, stack, children }: PageProps) {
  useEffect(() => {
    document.title = `${title} · Essaim`
  }, [title])
  return (
    <PageStack.Provider value={stack}>
      <div class="page">
        <header class="page-head">
          <div>
            {parents && (
              <nav class="page-parents" aria-label="Breadcrumb">
                {parents.map(([text, url]) => (
                  <a href={url}>{text}</a>
                ))}
              </nav>
            )}
            <h1>{title}</h1>
            {summary && <div class="page-summary">{summary}</div>}
          </div>
          {actions && <div class="row">{actions}</div>}
        </header>
        {children}
      </div>
    </PageStack.Provider>
  )
}

export function Section({ title, summary, actions, children }: HeadProps) {
  return (
    <section class="section">
      <div class="section-head">
        <div>
          <h2>{title}</h2>
          {summary && <div class="muted">{summary}</div>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </div>
      {children}
    </section>
  )
}

/** Shows links that set the parameter `tab`, from values to titles. The first tab has the value ''. */
export function Tabs({ tabs }: { readonly tabs: Readonly<Record<string, string>> }) {
  const { page, name, params } = useRoute()
  return (
    <nav class="tabs" aria-label="Views">
      {Object.entries(tabs).map(([tab, title]) => (
        <a href={href(page, name, { tab })} aria-current={tab === (params['tab'] ?? '') ? 'page' : undefined}>
          {title}
        </a>
      ))}
    </nav>
  )
}

/** Shows names with their values. Empty values are left out. */
export function Facts({ facts }: { readonly facts: Readonly<Record<string, ComponentChildren>> }) {
  return (
    <dl class="facts">
      {Object.entries(facts)
        .filter(([, value]) => value === 0 || Boolean(value))
        .map(([name, value]) => (
          <Fragment key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </Fragment>
        ))}
    </dl>
  )
}

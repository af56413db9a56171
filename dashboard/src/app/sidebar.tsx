import { useEffect, useState } from 'preact/hooks'
import { useStatus } from '../data/cluster.ts'
import { useUser } from '../data/user.ts'
import { logOut } from '../login/session.ts'
import { formatCount, Icon, toTone } from '../ui/index.ts'
import { PAGES } from './pages.ts'
import { href, useRoute } from './router.ts'
import { toggleTheme, useTheme } from './theme.ts'

/** Shows the navigation. On a phone, it is a bar with a menu. */
export function Sidebar({ onSearch }: { readonly onSearch: () => void }) {
  const route = useRoute()
  const [isOpen, setOpen] = useState(false)
  useEffect(() => setOpen(false), [route])
  return (
    <header class={`sidebar ${isOpen ? 'open' : ''}`}>
      <a class="brand" href={href('')}>
        <Logo />
        Essaim
      </a>
      <button type="button" class="button search" aria-label="Search" aria-keyshortcuts="Control+K" onClick={onSearch}>
        <Icon name="search" />
        <span class="wide-only">Search</span>
      </button>
      <button type="button" class="button menu" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        <Icon name={isOpen ? 'close' : 'menu'} />
        Menu
        {!isOpen && <ProblemCount />}
      </button>
      <nav aria-label="Pages" onClick={() => setOpen(false)}>
        {PAGES.map(({ page, title, icon }) => (
          <a href={href(page)} aria-current={page === route.page ? 'page' : undefined}>
            <Icon name={icon} />
            {title}
            {page === '' && <ProblemCount />}
          </a>
        ))}
      </nav>
      <Account />
    </header>
  )
}

function Logo() {
  const cell = 'l5.2 3v6l-5.2 3-5.2-3v-6z'
  return (
    <svg viewBox="0 0 24 24" aria-hidden="true">
      <path d={`M12 .8${cell}`} />
      <path d={`M6 11.2${cell}`} opacity=".6" />
      <path d={`M18 11.2${cell}`} opacity=".3" />
    </svg>
  )
}

function ProblemCount() {
  const problems = useStatus().data?.Problems ?? []
  const [worst] = problems
  if (worst === undefined) return null
  return (
    <span class={`count number tone-${toTone(worst)}`}>
      <span aria-hidden="true">{problems.length}</span>
      <span class="visually-hidden">{formatCount(problems.length, 'problem')}</span>
    </span>
  )
}

function Account() {
  const user = useUser()
  const theme = `Use the ${useTheme() === 'dark' ? 'light' : 'dark'} theme`
  return (
    <div class="account">
      <p>
        <strong>{user?.Name}</strong>
        <span class="muted">{user?.Role}</span>
      </p>
      <button type="button" class="button quiet small" aria-label={theme} title={theme} onClick={toggleTheme}>
        <Icon name="theme" />
      </button>
      <button
        type="button"
        class="button quiet small"
        aria-label="Log out"
        title="Log out"
        onClick={() => void logOut()}
      >
        <Icon name="leave" />
      </button>
    </div>
  )
}

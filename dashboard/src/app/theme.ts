/** The light and the dark theme. The page follows the system until the user chooses the other one. */
import { Store, useStore } from '../data/store.ts'

type Theme = 'light' | 'dark'

const KEY = 'essaim-theme'
const prefersDark = matchMedia('(prefers-color-scheme: dark)')
const systemTheme = (): Theme => (prefersDark.matches ? 'dark' : 'light')
const theme = new Store<Theme>('light')

function applyTheme(): void {
  const chosen = localStorage.getItem(KEY)
  const next = chosen === 'light' || chosen === 'dark' ? chosen : systemTheme()
  document.documentElement.dataset['theme'] = next
  theme.set(next)
}

applyTheme()
prefersDark.addEventListener('change', applyTheme)

export const useTheme = (): Theme => useStore(theme)

/** Calls the listener after each change, until the returned function is called. */
export const onThemeChange = (listener: () => void): (() => void) => theme.subscribe(listener)

export function toggleTheme(): void {
  const next = theme.value === 'dark' ? 'light' : 'dark'
  if (next === systemTheme()) localStorage.removeItem(KEY)
  else localStorage.setItem(KEY, next)
  applyTheme()
}

/** Returns the value of a design token such as `--accent`, for a canvas. Read it again when `useTheme` changes. */
export const readToken = (name: string): string =>
  getComputedStyle(document.documentElement).getPropertyValue(name).trim()

import type { RefObject } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'

/** About one row of nodes, which is then drawn before it scrolls into the window. */
const MARGIN = '250px'

/** Returns whether the element is in the window or close to it. Returns false until the browser has laid it out. */
export function useIsNearWindow(element: RefObject<Element | null>): boolean {
  const [isNear, setNear] = useState(false)
  useLayoutEffect(() => {
    const onChange = (entries: IntersectionObserverEntry[]): void => setNear(entries.at(-1)?.isIntersecting === true)
    const observer = new IntersectionObserver(onChange, { rootMargin: MARGIN })
    if (element.current) observer.observe(element.current)
    return () => observer.disconnect()
  }, [element])
  return isNear
}

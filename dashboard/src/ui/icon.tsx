/** Line icons on a grid of 16 by 16. */

const CIRCLE = 'M8 1.75a6.25 6.25 0 1 0 0 12.5 6.25 6.25 0 0 0 0-12.5'

const PATHS = {
  overview: 'M8 1.5l5.6 3.25v6.5L8 14.5l-5.6-3.25v-6.5z',
  services: 'M2.25 2.25h4.5v4.5h-4.5zM9.25 2.25h4.5v4.5h-4.5zM2.25 9.25h4.5v4.5h-4.5zM9.25 9.25h4.5v4.5h-4.5z',
  stacks: 'M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3',
  nodes: 'M2.25 2.5h11.5v4.5H2.25zM2.25 9h11.5v4.5H2.25zM4.75 4.75h.5M4.75 11.25h.5',
  volumes: 'M2.75 4c0-2.7 10.5-2.7 10.5 0S2.75 6.7 2.75 4v8c0 2.7 10.5 2.7 10.5 0V4M2.75 8c0 2.7 10.5 2.7 10.5 0',
  routes: `${CIRCLE}M1.75 8h12.5M8 1.75c-3.4 3.4-3.4 9.1 0 12.5 3.4-3.4 3.4-9.1 0-12.5`,
  logs: 'M2.5 3.5h11M2.5 6.5h7M2.5 9.5h10M2.5 12.5h5',
  history: `${CIRCLE}M8 4.75V8l2.25 1.5`,
  settings: 'M2 4.5h6M11.5 4.5H14M2 11.5h2.5M8 11.5h6M9.75 2.75a1.75 1.75 0 1 0 .01 0M6.25 9.75a1.75 1.75 0 1 0 .01 0',
  search: 'M7 2.25a4.75 4.75 0 1 0 .01 0M10.5 10.5l3.25 3.25',
  menu: 'M2.5 4h11M2.5 8h11M2.5 12h11',
  theme: 'M13.75 9.5A6 6 0 1 1 6.5 2.25 4.9 4.9 0 0 0 13.75 9.5z',
  leave: 'M6 2.5H2.75v11H6M6.5 8h7M10.75 5l3 3-3 3',
  copy: 'M5.75 5.75h8v8h-8zM10.25 3.5V2.25h-8v8H3.5',
  check: 'M3 8.5l3.25 3.25L13 4.75',
  close: 'M4 4l8 8M12 4l-8 8',
  arrow: 'M3 8h10M9 4l4 4-4 4',
  plus: 'M8 3v10M3 8h10',
  terminal: 'M3 4.5L6.5 8 3 11.5M8.5 12H13',
  ok: `${CIRCLE}M5.5 8.25l1.75 1.75 3.25-3.75`,
  idle: `${CIRCLE}M5.5 8h5`,
  busy: 'M14.25 8A6.25 6.25 0 1 1 8 1.75M11 2.5v.01M13.4 4.8v.01',
  warning: 'M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.01',
  danger: 'M5.4 1.75h5.2l3.65 3.65v5.2l-3.65 3.65H5.4L1.75 10.6V5.4zM8 4.75v3.75M8 11v.01',
} as const

export type IconName = keyof typeof PATHS

/** Shows an icon. Screen readers skip it, so it needs a text beside it. */
export function Icon({ name }: { readonly name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  )
}

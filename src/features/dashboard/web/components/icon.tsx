/** Line icons on a 16 × 16 grid. They are decorative, so there must always be text as well. */
import type { JSX } from 'preact'

const RING = 'M8 1.75a6.25 6.25 0 1 0 0 12.5a6.25 6.25 0 1 0 0-12.5'

const PATHS = {
  good: `${RING}M5.3 8.2l1.9 1.9l3.5-4`,
  busy: `${RING}M8 4.6V8l2.3 1.5`,
  warning: 'M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1',
  bad: 'M5.4 1.75h5.2l3.65 3.65v5.2l-3.65 3.65H5.4L1.75 10.6V5.4zM6 6l4 4M10 6l-4 4',
  idle: `${RING}M5.5 8h5`,
  overview: 'M2 2h5v7H2zM9 2h5v3H9zM9 7h5v7H9zM2 11h5v3H2z',
  service: 'M8 1.75l5.5 3v6.5l-5.5 3l-5.5-3v-6.5zM2.5 4.75l5.5 3l5.5-3M8 7.75v6.5',
  stack: 'M8 2l6 3l-6 3l-6-3zM2 8l6 3l6-3M2 11l6 3l6-3',
  node: 'M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.75h.1M4.5 11.25h.1',
  mesh: 'M6.5 1.75h3v3h-3zM1.5 11h3v3h-3zM11.5 11h3v3h-3zM7 4.75L3.5 11M9 4.75L12.5 11M4.5 12.5h7',
  network: `${RING}M1.75 8h12.5M8 1.75c-3.3 3.5-3.3 9 0 12.5M8 1.75c3.3 3.5 3.3 9 0 12.5`,
  volume: 'M3 4c0-2.7 10-2.7 10 0s-10 2.7-10 0v8c0 2.7 10 2.7 10 0V4M3 8c0 2.7 10 2.7 10 0',
  image: `${RING}M8 6.25a1.75 1.75 0 1 0 0 3.5a1.75 1.75 0 1 0 0-3.5`,
  secret: 'M3.25 7h9.5v7h-9.5zM5.25 7V4.75a2.75 2.75 0 0 1 5.5 0V7',
  config: 'M3.25 1.75h6l3.5 3.5v9h-9.5zM9 2v3.5h3.5M5.75 8.75h4.5M5.75 11.25h4.5',
  alert: 'M2.5 11.5L4 9.5V6a4 4 0 0 1 8 0v3.5l1.5 2zM6.5 14h3',
  timeline: 'M2 3.5h6M6 8h8M4 12.5h5M11.5 3.5h.1M2.5 8h.1M12.5 12.5h.1',
  audit: 'M6 4h8M6 8h8M6 12h8M2.5 4h.1M2.5 8h.1M2.5 12h.1',
  terminal: 'M3 4.5L6.5 8L3 11.5M8.5 12H13',
  copy: 'M6 6h8v8H6zM10 3.5V2H2v8h1.5',
  check: 'M3 8.5l3.3 3.3L13 4.5',
  close: 'M4 4l8 8M12 4l-8 8',
  plus: 'M8 3v10M3 8h10',
  refresh: 'M13.5 8a5.5 5.5 0 1 1-1.8-4.1L13.5 5.5M13.5 2v3.5H10',
  menu: 'M2.5 4h11M2.5 8h11M2.5 12h11',
  up: 'M4.5 10L8 6.5l3.5 3.5',
  down: 'M4.5 6.5L8 10l3.5-3.5',
  leader: 'M2.5 12.5l-.5-8l3.5 3L8 3l2.5 4.5l3.5-3l-.5 8z',
} as const

export type IconName = keyof typeof PATHS

export function Icon({ name }: { readonly name: IconName }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  )
}

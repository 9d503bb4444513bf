/** The name and the mark, a skein of geese in flight. `icon.svg` has the same shape. */
import type { JSX } from 'preact'

const BIRDS = ['12.5 11.5', '7.5 17.5', '17.5 17.5', '4.5 23.5', '20.5 23.5']
  .map((start) => `M${start}l3.5-3.5l3.5 3.5`)
  .join('')

export function Logo(): JSX.Element {
  return (
    <span class="logo">
      <svg viewBox="0 0 32 32" aria-hidden="true">
        <rect width="32" height="32" rx="8" />
        <path d={BIRDS} />
      </svg>
      Skein
    </span>
  )
}

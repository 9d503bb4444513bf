/** The name and the mark, a skein of geese in flight. `icon.svg` has the same shape. */
import type { JSX } from 'preact'

export function Logo(): JSX.Element {
  return (
    <span class="logo">
      <svg viewBox="0 0 32 32" aria-hidden="true">
        <rect width="32" height="32" rx="8" />
        <path d="M12.5 11.5L16 8l3.5 3.5M7.5 17.5L11 14l3.5 3.5M17.5 17.5L21 14l3.5 3.5M4.5 23.5L8 20l3.5 3.5M20.5 23.5L24 20l3.5 3.5" />
      </svg>
      Skein
    </span>
  )
}

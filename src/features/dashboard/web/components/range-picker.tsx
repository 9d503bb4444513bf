/** A choice of time range, which is kept in the URL as `?range=`. */
import type { JSX } from 'preact'
import { useQuery } from '../router.tsx'

export function useRange<Name extends string>(names: readonly Name[], fallback: Name): Name {
  const [chosen] = useQuery('range')
  return names.find((name) => name === chosen) ?? fallback
}

interface RangePickerProps {
  readonly names: readonly string[]
  readonly fallback: string
}

export function RangePicker({ names, fallback }: RangePickerProps): JSX.Element {
  const range = useRange(names, fallback)
  const [, choose] = useQuery('range')
  return (
    <div class="ranges" role="group" aria-label="Time range">
      {names.map((name) => (
        <button
          key={name}
          type="button"
          aria-pressed={name === range}
          onClick={() => choose(name === fallback ? '' : name)}
        >
          {name}
        </button>
      ))}
    </div>
  )
}

/** The shapes of nodes and the line styles of links, and the legend that explains them. */
import type { JSX } from 'preact'

const HEXAGON = 'M0-11l9.5 5.5v11L0 11l-9.5-5.5v-11z'
const GLYPHS = {
  leader: 'M-4.4 3.4l-.6-6.2l2.8 2.2L0-4.2l2.2 3.6l2.8-2.2l-.6 6.2z',
  manager: 'M0-3.4L3.4 0L0 3.4L-3.4 0z',
  worker: 'M-4-3.6h8v2.8h-8zM-4 .8h8v2.8h-8z',
  down: 'M-3.6-3.6l7.2 7.2M3.6-3.6l-7.2 7.2',
} as const
/** A smaller worker is drawn as a plain circle. */
const GLYPH_RADIUS_MIN = 10

interface NodeSymbolProps {
  readonly kind: 'leader' | 'manager' | 'worker'
  readonly isDown?: boolean
  readonly radius: number
}

/** Drawn around the origin. */
export function NodeSymbol({ kind, isDown = false, radius }: NodeSymbolProps): JSX.Element {
  return (
    <g class={`mesh-symbol ${kind} ${isDown ? 'down' : ''}`} transform={`scale(${radius / 10})`}>
      {kind === 'worker' ? <circle class="body" r="9.5" /> : <path class="body" d={HEXAGON} />}
      {(isDown || kind !== 'worker' || radius >= GLYPH_RADIUS_MIN) && (
        <path class="glyph" d={GLYPHS[isDown ? 'down' : kind]} />
      )}
    </g>
  )
}

interface LinkLineProps {
  readonly path: string
  /** The link's `Way`, followed by any of `metered`, `lossy` and `dimmed`. */
  readonly traits: string
}

export function LinkLine({ path, traits }: LinkLineProps): JSX.Element {
  return (
    <g class={`mesh-link ${traits}`}>
      <path d={path} />
      {traits.includes('metered') && <path class="core" d={path} />}
    </g>
  )
}

const NODE_KEYS = [
  ['Leader', { kind: 'leader' }],
  ['Manager', { kind: 'manager' }],
  ['Worker', { kind: 'worker' }],
  ['Down', { kind: 'worker', isDown: true }],
] as const

const LINK_KEYS = [
  ['Direct', 'direct'],
  ['Relayed', 'relayed'],
  ['Metered', 'direct metered'],
  ['Lossy', 'direct lossy'],
  ['Missing', 'none'],
] as const

export function Legend(): JSX.Element {
  return (
    <ul class="mesh-legend" aria-label="Legend">
      {NODE_KEYS.map(([text, props]) => (
        <li key={text}>
          <svg width="24" height="24" viewBox="-12 -12 24 24" aria-hidden="true">
            <NodeSymbol {...props} radius={10} />
          </svg>
          {text}
        </li>
      ))}
      {LINK_KEYS.map(([text, traits]) => (
        <li key={text}>
          <svg width="32" height="24" aria-hidden="true">
            <LinkLine path="M2 12h28" traits={traits} />
          </svg>
          {text}
        </li>
      ))}
    </ul>
  )
}

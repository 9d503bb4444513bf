/** Animates the board: a task that replaces one on another node glides over from that column. */
import type { RefObject } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'

const TIMING = { duration: 450, easing: 'cubic-bezier(0.2, 0.8, 0.2, 1)' } as const

/** Relative to the board, so that scrolling and new problems above it move nothing. */
interface Position {
  readonly x: number
  readonly y: number
}

interface Layout {
  readonly width: number
  /** By task ID, and by slot for the slot's last task. */
  readonly positions: ReadonlyMap<string, Position>
}

/** The board must be the offset parent of its tiles. Measuring them forces a layout. */
export function useTileAnimation(
  board: RefObject<HTMLElement | null>,
  { isEnabled }: { readonly isEnabled: boolean },
): void {
  const previous = useRef<Layout | undefined>(undefined)
  useLayoutEffect(() => {
    const before = previous.current
    previous.current = undefined
    if (!isEnabled || board.current === null) return
    if (matchMedia('(prefers-reduced-motion: reduce)').matches) return
    const width = board.current.offsetWidth
    const positions = new Map<string, Position>()
    for (const tile of board.current.querySelectorAll<HTMLElement>('[data-slot]')) {
      const { task = '', slot = '' } = tile.dataset
      const to = { x: tile.offsetLeft, y: tile.offsetTop }
      positions.set(task, to).set(slot, to)
      if (before?.width === width)
        animate(tile, before.positions.get(task) ?? before.positions.get(slot), to)
    }
    previous.current = { width, positions }
  })
}

function animate(tile: HTMLElement, from: Position | undefined, to: Position): void {
  if (from === undefined) tile.animate({ scale: [0.7, 1] }, TIMING)
  else if (from.x !== to.x || from.y !== to.y) {
    tile.animate({ translate: [`${from.x - to.x}px ${from.y - to.y}px`, '0 0'] }, TIMING)
  }
}

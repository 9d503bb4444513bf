/** Keeps a stream open for as long as a component is on screen. */
import { useEffect } from 'preact/hooks'
import { backoffMs } from '../../../../base/backoff.ts'
import { useIsConnected } from '../dashboard-context.ts'
import { useIsVisible } from '../page-visibility.ts'

const RETRY_RANGE = { minMs: 1_000, maxMs: 30_000 }

/**
 * Calls `open` at first, when `key` changes, when the tab is shown again, after a reconnection, and
 * some time after it has called `retry`. It returns a function that closes the stream.
 */
export function useStream(key: string, open: (retry: () => void) => () => void): void {
  const [isVisible, isConnected] = [useIsVisible(), useIsConnected()]
  useEffect(() => {
    if (!isVisible || !isConnected) return undefined
    let failures = 0
    let close: () => void
    let timer: ReturnType<typeof setTimeout> | undefined
    const connect = (): void => {
      const openedMs = performance.now()
      close = open(() => {
        if (performance.now() - openedMs > RETRY_RANGE.maxMs) failures = 0
        timer = setTimeout(connect, backoffMs(failures++, RETRY_RANGE))
      })
    }
    connect()
    return () => {
      clearTimeout(timer)
      close()
    }
  }, [key, isVisible, isConnected])
}

/** Tells views when their tab is hidden, so that they can stop asking for measurements. */
import { useEffect, useState } from 'preact/hooks'

export function useIsVisible(): boolean {
  const [isVisible, setIsVisible] = useState(!document.hidden)
  useEffect(() => {
    const update = (): void => setIsVisible(!document.hidden)
    document.addEventListener('visibilitychange', update)
    return () => document.removeEventListener('visibilitychange', update)
  }, [])
  return isVisible
}

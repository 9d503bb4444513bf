/** Reads from the API for as long as a component is on screen. */
import { useEffect, useState } from 'preact/hooks'
import { useDashboard, useIsConnected } from '../dashboard-context.ts'
import { useIsVisible } from '../page-visibility.ts'
import type { ApiPath } from './api.ts'

export interface Resource<T> {
  /** The last successful response. It is kept while a refresh is pending or has failed. */
  readonly data: T | undefined
  /** When `data` arrived, by the node's clock. */
  readonly timeMs: number | undefined
  /** Why the last request failed. Usually a `RequestError`. */
  readonly error: unknown
  readonly reload: () => void
}

interface ResourceOptions {
  /** The pause between a response and the next request. By default, there is only one request. */
  readonly refreshMs?: number | undefined
  /** The resource is requested again whenever this value changes. */
  readonly version?: unknown
}

interface Outcome<T> extends Partial<Omit<Resource<T>, 'reload'>> {
  readonly path?: string
}

/**
 * Requests `GET path`, unless the path is undefined. Requests pause while the tab is hidden, and
 * are repeated when it is shown again and after a reconnection.
 */
export function useResource<T>(
  path: ApiPath<T> | undefined,
  { refreshMs, version }: ResourceOptions = {},
): Resource<T> {
  const { api, swarm } = useDashboard()
  const [isVisible, isConnected] = [useIsVisible(), useIsConnected()]
  const [outcome, setOutcome] = useState<Outcome<T>>({})
  const [reloads, setReloads] = useState(0)
  useEffect(() => {
    if (path === undefined || !isVisible) return undefined
    const controller = new AbortController()
    let timer: ReturnType<typeof setTimeout> | undefined
    const load = async (): Promise<void> => {
      try {
        const data = await api.get<T>(path, controller.signal)
        setOutcome({ path, data, timeMs: swarm.nowMs() })
      } catch (error) {
        if (controller.signal.aborted) return
        setOutcome((last) => ({ ...(last.path === path && last), path, error }))
      }
      if (refreshMs === undefined || controller.signal.aborted) return
      timer = setTimeout(() => void load(), refreshMs)
    }
    void load()
    return () => {
      controller.abort()
      clearTimeout(timer)
    }
  }, [path, refreshMs, version, reloads, isVisible, isConnected])
  const { data, timeMs, error } = outcome.path === path ? outcome : ({} as Outcome<T>)
  return { data, timeMs, error, reload: () => setReloads((count) => count + 1) }
}

/** Gives components the session, the API and the swarm's live state. */
import { createContext } from 'preact'
import { useContext, useLayoutEffect, useRef } from 'preact/hooks'
import { messageOf, type Api } from './api/api.ts'
import type { Session } from './api/session.ts'
import { useSelection } from './observable.ts'
import type { LiveSwarm } from './swarm/live-swarm.ts'
import type { Tone } from './swarm/states.ts'
import type { SwarmState } from './swarm/swarm-state.ts'

export interface Dashboard {
  readonly api: Api
  readonly session: Session
  readonly swarm: LiveSwarm
  /** Reports the outcome of an action. A message with notes stays until it is dismissed. */
  readonly notify: (title: string, notes?: readonly string[], tone?: Tone) => void
}

export const DashboardContext = createContext<Dashboard | undefined>(undefined)

export function useDashboard(): Dashboard {
  const dashboard = useContext(DashboardContext)
  if (dashboard === undefined) throw new Error('this component requires a session')
  return dashboard
}

/** Makes a command act on this page's swarm, whichever context is current in the terminal. */
export function useCommandHere(command: string): string {
  const context = useContext(DashboardContext)?.session.Context
  if (context === undefined) return command
  return command.replace(/^skein /, () => `skein --context ${context} `)
}

/** Returns the swarm's state, and renders again whenever it changes. */
export function useSwarm(): SwarmState {
  return useSelection(useDashboard().swarm.state, (state) => state)
}

export function useIsConnected(): boolean {
  return useSelection(useDashboard().swarm.connection, ({ type }) => type === 'connected')
}

export function useIsManager(): boolean {
  return useSelection(useDashboard().swarm.state, ({ source }) => source.IsManager)
}

export function useCanChange(): boolean {
  return useDashboard().session.Role === 'full'
}

/** Returns a function that reports a failure if the component is no longer there to show it. */
export function useLateFailure(): (title: string, error: unknown) => void {
  const { notify } = useDashboard()
  const isMounted = useRef(true)
  useLayoutEffect(() => {
    return () => {
      isMounted.current = false
    }
  }, [])
  return (title, error) => {
    if (!isMounted.current) notify(title, [messageOf(error)], 'bad')
  }
}

/** Returns a value that depends on the node's clock, and keeps it current to the second. */
export function useClock<T>(derive: (nowMs: number) => T): T {
  const { swarm } = useDashboard()
  return useSelection(swarm.ticks, () => derive(swarm.nowMs()))
}

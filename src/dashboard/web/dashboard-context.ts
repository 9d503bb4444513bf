/** Gives components the session, the API and the swarm's live state. */
import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import type { Api } from './api/api.ts'
import type { Session } from './api/session.ts'
import { useSelection } from './observable.ts'
import type { LiveSwarm } from './swarm/live-swarm.ts'
import type { SwarmState } from './swarm/swarm-state.ts'

export interface Dashboard {
  readonly api: Api
  readonly session: Session
  readonly swarm: LiveSwarm
  /** Reports that an action has succeeded. A message with notes stays until it is dismissed. */
  readonly notify: (title: string, notes?: readonly string[]) => void
}

export const DashboardContext = createContext<Dashboard | undefined>(undefined)

export function useDashboard(): Dashboard {
  const dashboard = useContext(DashboardContext)
  if (dashboard === undefined) throw new Error('this component requires a session')
  return dashboard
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

/** Returns a value that depends on the node's clock, and keeps it current to the second. */
export function useClock<T>(derive: (nowMs: number) => T): T {
  const { swarm } = useDashboard()
  return useSelection(swarm.ticks, () => derive(swarm.nowMs()))
}

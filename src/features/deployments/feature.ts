/** Records the deployments of stacks, and carries them out on the leader. */
import type { Duplex } from 'node:stream'
import type { BaseComponents } from '../../base/components.ts'
import type { Feature } from '../../daemon/feature.ts'
import type { Caller } from '../../http/callers.ts'
import type { LoopHandle, Loops } from '../../store/loops/loop.ts'
import { DEPLOYMENT_TABLES } from '../../store/tables/deployments.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'

export interface LeaderComponents extends Pick<BaseComponents, 'clock' | 'log'> {
  /** The decrypted store. */
  readonly store: StoreView
  readonly nodeId: string
  readonly proposer: Proposer
  readonly loops: Loops
  /** Resolves once the API is listening. */
  readonly listening: Promise<(caller: Caller) => Duplex>
}

export const deployments: Feature = {
  routes: [
    {
      areas: ['skein/stacks', 'skein/deployments'],
      load: async () => (await import('./routes.ts')).deploymentRoutes,
    },
  ],
  problems: {
    kinds: ['deployment-incomplete'],
    load: async (store) =>
      isUsed(store) ? (await import('./problems.ts')).deploymentProblems : () => [],
  },
  open({ base, whileMember }) {
    const { promise: listening, resolve } = Promise.withResolvers<(caller: Caller) => Duplex>()
    whileMember(({ context: { store, nodeId }, proposer, loops }, running) =>
      running.use(addDeploymentLoop({ ...base, store, nodeId, proposer, loops, listening })),
    )
    return { components: {}, onListening: resolve }
  },
}

export function addDeploymentLoop(components: LeaderComponents): LoopHandle {
  return components.loops.add({
    name: 'deployments',
    runsOn: 'leader',
    wakesOn: ({ table, after }) => DEPLOYMENT_TABLES.has(table) || (table === 'services' && !after),
    isNeeded: () => isUsed(components.store),
    load: async ({ signal }) => new (await import('./queues.ts')).Queues(components, signal),
  })
}

function isUsed(store: StoreView): boolean {
  return store.list('deployments').length > 0
}

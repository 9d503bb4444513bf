/**
 * Records the deployments of stacks, and carries them out on the leader.
 *
 * A deployment therefore survives its client. The steps themselves are in `stack/`.
 *
 * A new leader plans again, and skips the services that are on record. A step that was taken but
 * not saved is repeated under the same request ID, so a change of leader never runs a job twice.
 * Timeouts start again. The request and the rollback point are sealed, but the output is not, so it
 * must not include a task's logs.
 *
 * Known weaknesses:
 * - A deployment that changes nothing still writes its record.
 * - The plan that a client shows is not binding, because another deployment may run first.
 * - A stack whose specs take more than 1 MiB after compression cannot be rolled back.
 */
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
    kinds: [
      // A stack's deployment is unfinished, has failed, or was cancelled halfway. → Run `skein
      // stack attach STACK` to see why, and then deploy again or roll back.
      'deployment-incomplete',
    ],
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

/**
 * Sends the swarm's problems to webhooks; start reading at `member-alerts.ts`. Only managers send
 * alerts, so nothing reports that all of them are off.
 */
import { SwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { LeaderQuery } from '../../cluster/leader-query.ts'
import type { Feature } from '../../daemon/feature.ts'
import type { AlertContext, AlertMember, MemberAlerts } from './member-alerts.ts'
import { ERRORS_METHOD, POST_METHOD } from './methods.ts'

export interface AlertComponents {
  /** @throws UNAVAILABLE unless this node is a manager and the swarm has a webhook */
  readonly alerts: () => Promise<MemberAlerts>
}

export const alerts: Feature<AlertComponents> = {
  routes: [
    {
      areas: ['skein/alerts'],
      needsDataKey: true,
      load: async () => (await import('./routes.ts')).alertRoutes,
    },
  ],
  open({ api, base: { limitations }, whileMember }) {
    const current = whileMember((member, running) =>
      startAlerts(api.log, member, running, async (context) =>
        (await import('./open-alerts.ts')).openMemberAlerts(api, member, {
          ...context,
          limitations,
        }),
      ),
    )
    return { components: { alerts: () => current().alerts() } }
  },
}

/** Adds a member's loops and mesh methods. `load` is not called until the swarm has a webhook. */
export function startAlerts(
  log: Logger,
  { nodeId, store, raft, mesh, loops }: AlertMember,
  running: AsyncDisposableStack,
  load: (context: AlertContext) => Promise<MemberAlerts>,
): AlertComponents {
  const schedule = {
    wakesOn: ['webhooks', 'alerts'],
    backoff: { minMs: 1_000, maxMs: 5_000 },
    // After the last webhook has been removed, the leader still has to remove its alerts.
    isNeeded: () => store.list('webhooks').length > 0 || store.list('alerts').length > 0,
  } as const
  const manager = running.use(
    loops.add({
      ...schedule,
      name: 'alerts about a missing leader',
      runsOn: 'managers',
      subscribe: (wake) => raft.onLeadership(wake),
      load: (context): Promise<MemberAlerts> => load({ ...context, leaderErrors }),
    }),
  )
  const loaded = async (): Promise<MemberAlerts> => (await manager.loaded()) ?? notRunning()
  const leader = running.use(
    loops.add({
      ...schedule,
      name: 'alerts',
      runsOn: 'leader',
      load: async (context) => (await loaded()).leaderAlerter(context),
    }),
  )
  running.defer(mesh.onPeer(() => leader.body?.onChange()))
  const leaderErrors = new LeaderQuery({ mesh, raft, log }, nodeId, {
    method: ERRORS_METHOD,
    answer: () => leader.body?.lastErrors(),
  })
  mesh.handle(POST_METHOD, async (request) => await (await loaded()).relay(request))
  return { alerts: loaded }
}

function notRunning(): never {
  throw new SwarmError('UNAVAILABLE', 'alerts are not running on this node; try again')
}

/** Builds the alerts of a swarm member. */
import { join } from 'node:path'
import type { ApiComponents } from '../../api/components.ts'
import { listProblems } from '../../api/problems/list-problems.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { lazyTransport } from '../../image/registry/transport/fetcher.ts'
import type { LimitationReporter } from '../../store/tables/node-limitations.ts'
import { MessageSender } from './message-sender.ts'
import { LocalOutboxStorage } from './local-outbox-storage.ts'
import { MemberAlerts, type AlertContext } from './member-alerts.ts'
import { WebhookClient } from './webhook-client.ts'

export async function openMemberAlerts(
  api: ApiComponents,
  member: SwarmMember,
  context: AlertContext & { readonly limitations: LimitationReporter },
): Promise<MemberAlerts> {
  const { clock, random, log } = api
  const { nodeId, store, proposer, raft, mesh } = member
  const client = new WebhookClient({ clock, fetch: lazyTransport(clock) })
  const outboxPath = join(api.dataDirectory, 'swarm', 'alerts.json')
  return new MemberAlerts({
    ...context,
    nodeId,
    store,
    proposer,
    raft,
    clock,
    random,
    log,
    sender: new MessageSender({ nodeId, store: member.context.store, mesh, client }),
    localOutboxes: await LocalOutboxStorage.open({ store, log }, outboxPath),
    listProblems: async () => (api.swarm.status().controlAvailable ? listProblems(api) : undefined),
  })
}

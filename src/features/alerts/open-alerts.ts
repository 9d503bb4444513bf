/** Builds the alerts of a swarm member. Everything in this folder is loaded through this module. */
import type { ApiComponents } from '../../api/ports.ts'
import { listProblems } from '../../api/problems/list-problems.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { lazyTransport } from '../../image/registry/transport/fetcher.ts'
import { MessageSender } from './message-sender.ts'
import { LocalOutboxStorage } from './local-outbox-storage.ts'
import { MemberAlerts } from './member-alerts.ts'
import { WebhookClient } from './webhook-client.ts'

/** `outboxPath` is the file for the alerts that this manager reports on its own. */
export async function openMemberAlerts(
  api: ApiComponents,
  member: SwarmMember,
  outboxPath: string,
): Promise<MemberAlerts> {
  const { clock, random, log } = api
  const { nodeId, store, proposer, raft, mesh } = member
  const client = new WebhookClient({ clock, fetch: lazyTransport(clock) })
  return new MemberAlerts({
    nodeId,
    store,
    proposer,
    raft,
    mesh,
    clock,
    random,
    log,
    sender: new MessageSender({ nodeId, store: member.context.store, mesh, client }),
    localOutboxes: await LocalOutboxStorage.open({ store, log }, outboxPath),
    listProblems: async () => (api.swarm.status().controlAvailable ? listProblems(api) : undefined),
  })
}

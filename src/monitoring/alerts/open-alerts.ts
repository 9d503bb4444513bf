/** Builds the alerts of a swarm member. Everything in this folder is loaded through this module. */
import type { ApiComponents } from '../../api/ports.ts'
import { listProblems } from '../../api/problems/list-problems.ts'
import type { SwarmMember } from '../../cluster/member.ts'
import { lazyTransport } from '../../image/registry/transport/fetcher.ts'
import { Courier } from './courier.ts'
import { LocalLedger } from './local-ledger.ts'
import { MemberAlerts } from './member-alerts.ts'
import { WebhookClient } from './webhook-client.ts'

/** `ledgerPath` is the file for the alerts that this manager reports on its own. */
export async function openMemberAlerts(
  api: ApiComponents,
  member: SwarmMember,
  ledgerPath: string,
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
    courier: new Courier({ nodeId, store: member.context.store, mesh, client }),
    localLedger: await LocalLedger.open({ store, log }, ledgerPath),
    listProblems: async () => (api.swarm.status().controlAvailable ? listProblems(api) : undefined),
  })
}

/** Lets a feature record commands on this node's tasks in the audit log, even without a leader. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { OverrideOutbox } from '../api/access/override-outbox.ts'
import type { SwarmMember } from '../cluster/member.ts'
import type { FeatureNode } from './feature.ts'

/**
 * Adds the loop that sends the events in the file `swarm/NAME.json`.
 * @returns a function that opens the outbox, or gives undefined if that fails
 */
export function addAuditOutbox(
  { base, options }: FeatureNode,
  { nodeId, loops, proposer }: SwarmMember,
  running: AsyncDisposableStack,
  name: string,
): () => Promise<OverrideOutbox | undefined> {
  const path = join(options.dataDirectory, 'swarm', `${name}.json`)
  let hasEvents = existsSync(path)
  const outbox = loops.add({
    name: `audit events for ${name.replaceAll('-', ' ')}`,
    runsOn: 'all',
    isNeeded: () => hasEvents,
    async load(context) {
      const { OverrideOutbox } = await import('../api/access/override-outbox.ts')
      return await OverrideOutbox.open({ ...base, ...context, nodeId, proposer, loops }, path)
    },
  })
  running.use(outbox)
  return () => {
    hasEvents = true
    outbox.wake()
    return outbox.loaded()
  }
}

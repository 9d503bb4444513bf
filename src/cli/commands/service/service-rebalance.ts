/** `skein service rebalance` */
import { SwarmApi } from '../../../client/swarm-api.ts'
import { withDryRun } from '../../dry-run/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { TIMEOUT_FLAG, progressTimeoutMs } from '../../progress-timeout.ts'
import { runForEach } from '../run-for-each.ts'
import { RebalanceWait } from './rebalance-progress.ts'

export const rebalance: Command = withDryRun({
  usage: '[OPTIONS] SERVICE [SERVICE...]',
  short: 'Move replicas to spread them evenly across the nodes',
  minimum: 1,
  flags: [
    { name: 'cancel', kind: 'boolean', help: 'Cancel an earlier request that has not completed' },
    {
      name: 'detach',
      short: 'd',
      kind: 'boolean',
      help: 'Exit immediately instead of waiting for the replicas to move',
    },
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
    TIMEOUT_FLAG,
  ],
  async run(context, args) {
    if (args.flag('cancel')) return await cancel(context, args.positionals)
    const options = { quiet: args.flag('quiet'), timeoutMs: progressTimeoutMs(args) }
    const api = new SwarmApi(context.client)
    const ids = new Set<string>()
    const exitCode = await runForEach(context, args.positionals, async (reference) => {
      const { ID } = await api.service(reference)
      await context.client.request('POST /skein/services/{id}/rebalance', {
        parameters: { id: ID },
      })
      ids.add(ID)
      return reference
    })
    if (args.flag('detach') || ids.size === 0) return exitCode
    return Math.max(exitCode, await new RebalanceWait(context, options).run([...ids]))
  },
})

function cancel(context: CommandContext, references: readonly string[]): Promise<number> {
  return runForEach(context, references, async (id) => {
    await context.client.request('DELETE /skein/services/{id}/rebalance', { parameters: { id } })
    return id
  })
}

/** `skein service promote` */
import { SwarmApi } from '../../../client/swarm-api.ts'
import { withDryRun } from '../../dry-run/command.ts'
import type { Command } from '../../parser/command.ts'
import { TIMEOUT_FLAG, DETACH_SERVICES_FLAG, progressTimeoutMs } from '../../progress-timeout.ts'
import { ConvergenceWait } from '../../progress.ts'
import { stackLines } from '../../stack/progress.ts'
import { runForEach } from '../run-for-each.ts'

export const promote: Command = withDryRun({
  usage: '[OPTIONS] SERVICE [SERVICE...]',
  short: 'Continue an update beyond its canaries',
  examples: [
    { help: 'Update the tasks that wait for the canaries', line: 'skein service promote web' },
    { help: 'Continue although a canary is offline', line: 'skein service promote --force web' },
  ],
  minimum: 1,
  flags: [
    DETACH_SERVICES_FLAG,
    { name: 'force', kind: 'boolean', help: 'Promote even if the canaries are not all running' },
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
    TIMEOUT_FLAG,
  ],
  async run(context, args) {
    const options = { quiet: args.flag('quiet'), timeoutMs: progressTimeoutMs(args) }
    const api = new SwarmApi(context.client)
    const ids: string[] = []
    const exitCode = await runForEach(
      context,
      [...new Set(args.positionals)],
      async (reference) => {
        const { ID } = await api.service(reference)
        await context.client.request('POST /skein/services/{id}/promote', {
          parameters: { id: ID },
          query: args.flag('force') ? { force: 'true' } : {},
        })
        ids.push(ID)
        return reference
      },
    )
    if (args.flag('detach') || ids.length === 0) return exitCode
    const result = await new ConvergenceWait(context, { ...options, ids, lines: stackLines }).run()
    return exitCode || result
  },
})

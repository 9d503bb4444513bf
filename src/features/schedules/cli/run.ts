/** `skein service run` */
import type { Command } from '../../../cli/parser/command.ts'
import { TIMEOUT_FLAG } from '../../../cli/progress-timeout.ts'
import { waitForService } from '../../../cli/progress.ts'
import { printWarnings } from '../../../cli/commands/print-warnings.ts'

export const run: Command = {
  usage: '[OPTIONS] JOB',
  short: 'Run a job now',
  minimum: 1,
  maximum: 1,
  flags: [
    {
      name: 'detach',
      short: 'd',
      kind: 'boolean',
      help: 'Exit immediately instead of waiting for the run to end',
    },
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Suppress progress output' },
    { name: 'replace', kind: 'boolean', help: 'Stop a run that is in progress' },
    TIMEOUT_FLAG,
  ],
  async run(context, args) {
    const [job = ''] = args.positionals
    const started = await context.client.request('POST /skein/services/{id}/run', {
      parameters: { id: job },
      query: { replace: String(args.flag('replace')) },
    })
    printWarnings(context, started)
    context.console.write(`${job}\n`)
    if (args.flag('detach')) return 0
    return await waitForService(context, started.ID, args, { iteration: started.Iteration })
  },
}

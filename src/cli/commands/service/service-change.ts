/** `skein service scale` and `skein service rm` */
import { CommandError, type Command } from '../../parser/command.ts'
import { ApiError } from '../../../client/connection.ts'
import { suggestObject } from '../../parser/object-names.ts'
import { TIMEOUT_FLAG, DETACH_FLAG, progressTimeoutMs } from '../../progress-timeout.ts'
import { waitForService } from '../../progress.ts'
import { parseUint } from '../../../formats/quantity.ts'
import { scaleService } from '../../../client/service-changes.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { printWarnings } from '../print-warnings.ts'
import { runForEach } from '../run-for-each.ts'
import { withDryRun } from '../../dry-run/command.ts'
import { waitForExits } from './stopping-tasks.ts'

export const remove: Command = {
  usage: 'SERVICE [SERVICE...]',
  short: 'Remove one or more services',
  minimum: 1,
  flags: [],
  run: (context, args) =>
    runForEach(context, args.positionals, async (reference) => {
      await context.client.call('DELETE', `/services/${encodeURIComponent(reference)}`)
      return reference
    }),
}

export const scale: Command = withDryRun({
  usage: 'SERVICE=REPLICAS [SERVICE=REPLICAS...]',
  short: 'Scale one or multiple replicated services',
  examples: [
    { help: 'Scale two services', line: 'skein service scale web=5 worker=2' },
    { help: 'Stop a service, and keep its definition', line: 'skein service scale web=0' },
  ],
  minimum: 1,
  flags: [DETACH_FLAG, TIMEOUT_FLAG],
  async run(context, args) {
    const targets = args.positionals.map(parseScaleSpecifier)
    const ids: string[] = []
    const stoppedIds: string[] = []
    let exitCode = 0
    for (const { name, replicas } of targets) {
      try {
        const scaled = await scaleService(new SwarmApi(context.client), name, replicas)
        ids.push(scaled.ID)
        if (replicas === 0) stoppedIds.push(scaled.ID)
        printWarnings(context, scaled)
        context.console.write(`${name} scaled to ${replicas}\n`)
      } catch (error) {
        if (!(error instanceof ApiError) && !(error instanceof CommandError)) throw error
        const prefix = error instanceof ApiError ? 'Error response from daemon: ' : ''
        const suggestion =
          context.isDestructive === true ? '' : await suggestObject(context.client, error.message)
        context.console.writeError(`${name}: ${prefix}${error.message}${suggestion}\n`)
        exitCode = 1
      }
    }
    if (args.flag('detach')) return exitCode
    const signal = context.interruption()
    for (const id of ids) exitCode = Math.max(exitCode, await waitForService(context, id, args))
    await waitForExits(context, stoppedIds, { signal, timeoutMs: progressTimeoutMs(args) })
    return exitCode
  },
})

/**
 * Parses `SERVICE=REPLICAS`.
 * @throws CommandError with Docker's message
 */
function parseScaleSpecifier(text: string): { readonly name: string; readonly replicas: number } {
  const separator = text.indexOf('=')
  if (separator < 1) {
    throw new CommandError(`invalid scale specifier '${text}'.\nSee 'skein service scale --help'.`)
  }
  const name = text.slice(0, separator)
  const replicas = parseUint(text.slice(separator + 1))
  if (Number.isNaN(replicas)) {
    throw new CommandError(`${name}: invalid replicas value ${text.slice(separator + 1)}`)
  }
  return { name, replicas }
}

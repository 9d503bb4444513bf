/**
 * `skein service update` and `service rollback`. An update reads the spec, applies the flags and
 * writes the spec back with the version that it read. The behaviour follows `docker service
 * update`.
 */
import type { Arguments } from '../../parser/arguments.ts'
import { applyUpdateFlags } from '../../flags/spec-update.ts'
import { CommandError, type Command, type CommandContext } from '../../parser/command.ts'
import { serviceAuthHeader } from '../../client/docker-credentials.ts'
import { resolveSecretAndConfigFlags } from '../../flags/secret-flags.ts'
import { parseNetworkAttachment } from '../../flags/network-attachment.ts'
import { printWarnings } from '../print-warnings.ts'
import { waitForService } from '../../progress.ts'
import { withScheduleFlags } from '../../flags/schedule-flags.ts'
import { SERVICE_UPDATE_FLAGS } from '../../flags/service-flags.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { withDryRun } from '../../dry-run/command.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'

/** Flags that control how the command waits. */
const WAIT_FLAGS: ReadonlySet<string> = new Set(['detach', 'quiet', 'timeout'])

/** Flags that control the command itself and do not change the service. */
const COMMAND_FLAGS: ReadonlySet<string> = new Set(['rollback', ...WAIT_FLAGS])

export const update: Command = withDryRun({
  usage: '[OPTIONS] SERVICE',
  short: 'Update a service',
  examples: [
    { help: 'Roll out a new image', line: 'skein service update --image shop/web:2 web' },
    {
      help: 'Show what a new variable would change',
      line: 'skein service update --dry-run --env-add LOG_LEVEL=debug web',
    },
    { help: 'Restart a service in a rolling update', line: 'skein service update --force web' },
  ],
  minimum: 1,
  maximum: 1,
  flags: SERVICE_UPDATE_FLAGS,
  async run(context, args) {
    const api = new SwarmApi(context.client)
    const isRollback = args.flag('rollback')
    if (isRollback) rejectSpecFlags(args)
    const service = await api.service(args.positionals[0] ?? '')
    if (isRollback) printWarnings(context, await api.rollBackService(service))
    else await applyUpdate(context, { api, args, service })
    return printNameAndWait(context, args, service, { isRollback })
  },
})

export const rollback: Command = withDryRun({
  usage: '[OPTIONS] SERVICE',
  short: "Revert changes to a service's configuration",
  examples: [
    { help: 'Return to the definition before the last update', line: 'skein service rollback web' },
    { help: 'Show what that would change', line: 'skein service rollback --dry-run web' },
  ],
  minimum: 1,
  maximum: 1,
  flags: SERVICE_UPDATE_FLAGS.filter(({ name }) => WAIT_FLAGS.has(name)),
  async run(context, args) {
    const api = new SwarmApi(context.client)
    const service = await api.service(args.positionals[0] ?? '')
    printWarnings(context, await api.rollBackService(service))
    return printNameAndWait(context, args, service, { isRollback: true })
  },
})

/**
 * Checks that no flag would change the spec, because a rollback restores the previous spec
 * unchanged.
 * @throws CommandError
 */
function rejectSpecFlags(args: Arguments): void {
  const conflicting = SERVICE_UPDATE_FLAGS.find(
    ({ name }) => !COMMAND_FLAGS.has(name) && args.has(name),
  )
  if (conflicting === undefined) return
  throw new CommandError(`other flags may not be combined with --rollback: --${conflicting.name}`)
}

async function applyUpdate(
  context: CommandContext,
  options: { readonly api: SwarmApi; readonly args: Arguments; readonly service: ServiceJson },
): Promise<void> {
  const { api, args, service } = options
  const { environment } = context
  const networkNames = await resolveNetworks(api, args)
  const files = await resolveSecretAndConfigFlags(api, args, '-add')
  const updated = applyUpdateFlags(args, service.Spec, { environment, networkNames, files })
  const spec = withScheduleFlags(args, updated)
  const headers = serviceAuthHeader(args, spec.TaskTemplate.ContainerSpec, environment)
  const query = args.has('replicas') ? { requireReplicas: '1' } : {}
  printWarnings(context, await api.updateService(service, spec, headers, query))
}

/**
 * Looks up the name and ID of each network that the flags mention.
 * @throws ApiError if a network does not exist
 */
async function resolveNetworks(
  api: SwarmApi,
  args: Arguments,
): Promise<ReadonlyMap<string, readonly string[]>> {
  const added = args.list('network-add').map((text) => parseNetworkAttachment(text).Target)
  const names = new Map<string, readonly string[]>()
  for (const name of [...added, ...args.list('network-rm')]) {
    const network = await api.network(name)
    names.set(name, [network.Name, network.Id])
  }
  return names
}

async function printNameAndWait(
  context: CommandContext,
  args: Arguments,
  service: ServiceJson,
  options: { readonly isRollback: boolean },
): Promise<number> {
  context.console.write(`${args.positionals[0]}\n`)
  if (args.flag('detach')) return 0
  return waitForService(context, service.ID, args, options)
}

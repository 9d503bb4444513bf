/** `skein service create` */
import { indentedMessage } from '../../../base/printable.ts'
import type { Command } from '../../parser/command.ts'
import { serviceAuthHeader } from '../../client/docker-credentials.ts'
import { resolveSecretAndConfigFlags } from '../../flags/secret-flags.ts'
import { waitForService } from '../../progress.ts'
import { withScheduleFlags } from '../../flags/schedule-flags.ts'
import { SERVICE_FLAGS } from '../../flags/service-flags.ts'
import { buildServiceSpec } from '../../flags/service-spec.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import { withDryRun } from '../../dry-run/command.ts'

export const create: Command = withDryRun({
  usage: '[OPTIONS] IMAGE [COMMAND] [ARG...]',
  short: 'Create a new service',
  examples: [
    {
      help: 'Run three replicas behind port 8080 of every node',
      line: 'skein service create --name web --replicas 3 -p 8080:80 nginx',
    },
    {
      help: 'Run a service that stays with its data',
      line:
        'skein service create --name cache --mount src=cache,dst=/data \\\n' +
        '  --label skein.volumes=pin redis',
    },
    {
      help: 'Run one task on every node',
      line: 'skein service create --name exporter --mode global prom/node-exporter',
    },
  ],
  minimum: 1,
  flagsFirst: true,
  flags: SERVICE_FLAGS,
  async run(context, args) {
    const api = new SwarmApi(context.client)
    const secretsAndConfigs = await resolveSecretAndConfigFlags(api, args)
    const spec = withScheduleFlags(
      args,
      buildServiceSpec(args, context.environment, secretsAndConfigs),
    )
    const { ContainerSpec: container } = spec.TaskTemplate
    const headers = serviceAuthHeader(args, container, context.environment)
    const created = await api.createService(spec, headers)
    for (const warning of created.Warnings ?? [])
      context.console.writeError(`${indentedMessage(warning)}\n`)
    context.console.write(`${created.ID}\n`)
    if (args.flag('detach')) return 0
    return waitForService(context, created.ID, args)
  },
})

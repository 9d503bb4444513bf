/** `skein service ls` */
import { FILTER_FLAG, FORMAT_FLAG, NO_TRUNC_FLAG, QUIET_FLAG } from '../../parser/command.ts'
import type { Arguments } from '../../parser/arguments.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import { parseFilters } from '../../flags/filters.ts'
import { byName, imageText, shortId } from '../../output/human.ts'
import { portsText } from '../../output/ports-text.ts'
import { nextRunText } from '../../output/schedule-text.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import { printRows, type Row } from '../../output/table.ts'
import { isRunInProgress } from '../../../api/problems/schedule-problems.ts'
import type { ServiceJson } from '../../../api/services/service-json.ts'
import { pluralise } from '../../../base/wording.ts'

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List services',
  minimum: 0,
  maximum: 0,
  flags: [FILTER_FLAG, FORMAT_FLAG, NO_TRUNC_FLAG, QUIET_FLAG],
  async run(context, args) {
    await printServices(context, args, parseFilters(args))
    return 0
  },
}

/** Prints the services that match the filters and resolves to the number printed. */
export async function printServices(
  context: CommandContext,
  args: Arguments,
  filters: Readonly<Record<string, readonly string[]>>,
): Promise<number> {
  const query = { ...filterQuery(filters), status: 'true' }
  const services = await new SwarmApi(context.client).services(query)
  const sorted = services.toSorted((a, b) => byName(a.Spec.Name, b.Spec.Name))
  const full = args.flag('no-trunc')
  const rows = sorted.map((service) => {
    const { SkeinSchedule: schedule } = service
    const row = serviceRow(service, { full })
    // Scripts use `--format`, and may expect nothing but counts.
    if (schedule === undefined || isRunInProgress(schedule) || args.has('format')) return row
    return { ...row, Replicas: `0/0 (${nextRunText(schedule, context.now())})` }
  })
  await printRows(context, rows, {
    args,
    identifier: 'ID',
    columns: [
      ['ID', 'ID'],
      ['NAME', 'Name'],
      ['MODE', 'Mode'],
      ['REPLICAS', 'Replicas', 'state'],
      ['IMAGE', 'Image'],
      ['PORTS', 'Ports'],
    ],
  })
  return rows.length
}

function serviceRow(service: ServiceJson, { full }: { readonly full: boolean }): Row {
  const image = service.Spec.TaskTemplate.ContainerSpec.Image
  return {
    ID: full ? service.ID : shortId(service.ID),
    Image: full ? image : imageText(image),
    Mode: modeText(service),
    Name: service.Spec.Name,
    Ports: portsText(service.Endpoint.Ports, 'ingress'),
    Replicas: replicasText(service),
  }
}

function modeText(service: ServiceJson): string {
  const mode = service.Spec.Mode ?? {}
  if (mode.Global !== undefined) return 'global'
  if (mode.ReplicatedJob !== undefined) return 'replicated job'
  return mode.GlobalJob === undefined ? 'replicated' : 'global job'
}

/** Returns a job's completion count, or an empty string for other services. */
function completedText({ Spec: { Mode: mode }, ServiceStatus: status }: ServiceJson): string {
  const { DesiredTasks: desired = 0, CompletedTasks: completed = 0 } = status ?? {}
  if (mode?.GlobalJob !== undefined) return ` (${completed}/${desired + completed} completed)`
  if (mode?.ReplicatedJob === undefined) return ''
  const { MaxConcurrent: concurrent = 1, TotalCompletions: total = 0 } = mode.ReplicatedJob
  return ` (${completed}/${total === 0 ? concurrent : total} completed)`
}

function sitesText({ SkeinSites: sites }: ServiceJson): string {
  if (sites === undefined) return ''
  const { length } = sites.Unavailable
  const unavailable = length === 0 ? '' : `, ${pluralise(length, 'site')} unavailable`
  return ` (${sites.ReplicasPerSite} per site${unavailable})`
}

function replicasText(service: ServiceJson): string {
  const status = service.ServiceStatus
  const counts = `${status?.RunningTasks ?? 0}/${status?.DesiredTasks ?? 0}`
  const unknown = status?.SkeinUnknownTasks ? ` (${status.SkeinUnknownTasks} unknown)` : ''
  const text = `${counts}${unknown}${completedText(service)}${sitesText(service)}`
  const maxPerNode = service.Spec.TaskTemplate.Placement?.MaxReplicas ?? 0
  return maxPerNode > 0 ? `${text} (max ${maxPerNode} per node)` : text
}

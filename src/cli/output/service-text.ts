/** The output of `service inspect --pretty`. It has Docker's sections, and the run options. */
import type { BackupJson } from '../../api/services/backup-json.ts'
import { formatGoDuration } from '../../formats/quantity.ts'
import { isCdiName } from '../../store/specs/device-options.ts'
import { parseRunOptions } from '../../store/specs/run-options.ts'
import type { ResourceSpec, ServiceSpec, TaskSpec, UpdateConfig } from '../../store/specs/spec.ts'
import { memoryText } from './human.ts'
import { field, labelLines } from './node-text.ts'
import { portsText } from './ports-text.ts'
import { localTime, runLines } from './schedule-text.ts'
import type { ServiceJson } from '../../api/services/service-json.ts'

/** A list takes one line for each item. A field without a value is left out. */
type Fields = Readonly<Record<string, string | number | readonly string[] | undefined>>

export function serviceText(service: ServiceJson): string {
  const { Spec: spec, Endpoint: endpoint } = service
  const { Placement: placement, Resources: resources, Networks: networks } = spec.TaskTemplate
  return [
    ...fieldLines({ ID: service.ID, Name: spec.Name, 'SPIFFE ID': service.SkeinSpiffeID }),
    ...labelLines('Labels', spec.Labels ?? {}),
    ...fieldLines(modeFields(spec)),
    ...section('Schedule', scheduleFields(service)),
    ...backupLines(service),
    ...section('UpdateStatus', updateStatusFields(service)),
    ...section('Placement', {
      Constraint: placement?.Constraints,
      Spread: placement?.Preferences?.map(({ Spread }) => Spread?.SpreadDescriptor ?? ''),
      'Max Replicas Per Node': placement?.MaxReplicas || undefined,
    }),
    ...section('UpdateConfig', updateFields(spec.UpdateConfig)),
    ...section('RollbackConfig', updateFields(spec.RollbackConfig)),
    ...section('ContainerSpec', containerFields(spec.TaskTemplate)),
    ...section('Run Options', runOptionFields(spec)),
    ...section('Reservations', resourceFields(resources?.Reservations)),
    ...section('Limits', { ...resourceFields(resources?.Limits), PIDs: resources?.Limits?.Pids }),
    ...fieldLines({
      Network: networks?.map(({ Target }) => Target),
      'Endpoint Mode': spec.EndpointSpec?.Mode,
      Ports: portsText(endpoint.Ports, 'ingress'),
      'Host Ports': portsText(endpoint.Ports, 'host'),
    }),
  ]
    .map((line) => `${line}\n`)
    .join('')
}

function modeFields({ Mode: mode = {} }: ServiceSpec): Fields {
  const { Replicated: replicated, ReplicatedJob: job } = mode
  if (mode.Global !== undefined) return { 'Service Mode': 'Global' }
  if (mode.GlobalJob !== undefined) return { 'Service Mode': 'Global Job' }
  if (job === undefined) return { 'Service Mode': 'Replicated', ' Replicas': replicated?.Replicas }
  return {
    'Service Mode': 'Replicated Job',
    ' Max Concurrent': job.MaxConcurrent,
    ' Total Completions': job.TotalCompletions,
  }
}

function scheduleFields({ SkeinSchedule: schedule }: ServiceJson): Fields {
  return {
    Expression: schedule?.Expression,
    'Time Zone': schedule?.Timezone,
    'Next Run': schedule?.NextRun && localTime(schedule.NextRun, schedule.Timezone),
    Blocked: schedule?.Obstacle,
    Waiting: schedule?.Waiting?.Reason,
    'Last Run': schedule && runLines(schedule)[0]?.trim(),
  }
}

function backupLines({ SkeinBackups: backups = [] }: ServiceJson): string[] {
  return backups.flatMap((backup) => section('Backup', backupFields(backup)))
}

function backupFields(backup: BackupJson): Fields {
  const { LastSnapshot: id, LastTime: time } = backup
  return {
    Volumes: `${backup.Volumes.join(', ')} on ${backup.Node}`,
    'Last Snapshot': time === undefined ? 'none' : `${id}, ${localTime(time, 'UTC')}`,
    'Next Backup': localTime(backup.NextTime, 'UTC'),
    Error: backup.Error,
  }
}

function updateStatusFields(service: ServiceJson): Fields {
  const { UpdateStatus: update, SkeinOutstanding, SkeinCanary: canary } = service
  return {
    State: update?.State,
    Canaries: canary && `${canary.State} (${canary.Constraint})`,
    Message: update?.Message ?? SkeinOutstanding?.Message,
  }
}

function updateFields(config: UpdateConfig | undefined): Fields {
  return {
    Parallelism: config?.Parallelism,
    Delay: config?.Delay ? formatGoDuration(config.Delay) : undefined,
    'On Failure': config?.FailureAction,
    'Monitoring Period': config?.Monitor ? formatGoDuration(config.Monitor) : undefined,
    'Max Failure Ratio': config?.MaxFailureRatio,
    Order: config?.Order,
  }
}

function containerFields({ ContainerSpec: container, LogDriver: driver }: TaskSpec): Fields {
  return {
    Image: container.Image,
    Command: container.Command?.join(' '),
    Args: container.Args?.join(' '),
    Env: container.Env,
    Dir: container.Dir,
    User: container.User,
    Init: container.Init === true ? 'Yes' : undefined,
    'Read Only': container.ReadOnly === true ? 'Yes' : undefined,
    'Add Capabilities': container.CapabilityAdd?.join(', '),
    'Drop Capabilities': container.CapabilityDrop?.join(', '),
    Mount: container.Mounts?.map(({ Type, Source, Target, ReadOnly }) => {
      return `${Source ? `${Source} -> ` : ''}${Target} (${Type}${ReadOnly ? ', read-only' : ''})`
    }),
    Secret: container.Secrets?.map(({ SecretName }) => SecretName),
    Config: container.Configs?.map(({ ConfigName }) => ConfigName),
    'Health Check': container.Healthcheck?.Test?.join(' '),
    'Log Driver': driver?.Name,
  }
}

function runOptionFields({ Labels: labels = {} }: ServiceSpec): Fields {
  const options = parseRunOptions(labels)
  return {
    Runtime: options.runtime,
    'User Namespace': options.userns,
    Privileged: options.isPrivileged === true ? 'Yes' : undefined,
    Device: options.devices?.map(({ source, target, access }) => {
      return isCdiName(source) ? source : `${source} -> ${target} (${access})`
    }),
    'Device Cgroup Rule': options.deviceRules,
  }
}

function resourceFields({ NanoCPUs: cpus, MemoryBytes: bytes }: ResourceSpec = {}): Fields {
  return { CPUs: cpus ? cpus / 1e9 : undefined, Memory: bytes ? memoryText(bytes) : undefined }
}

/** Returns no lines if none of the fields has a value. */
function section(heading: string, fields: Fields): string[] {
  const lines = fieldLines(fields, ' ')
  return lines.length === 0 ? [] : [`${heading}:`, ...lines]
}

function fieldLines(fields: Fields, indentation = ''): string[] {
  return Object.entries(fields).flatMap(([name, value]) =>
    [value ?? []]
      .flat()
      .filter((item) => item !== '')
      .map((item) => field(`${indentation}${name}`, String(item))),
  )
}

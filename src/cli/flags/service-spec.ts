/**
 * Builds a service spec from the flags of `service create`, in the same shape that the Docker CLI
 * sends.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import { hasSchedule } from '../../store/specs/job-schedule.ts'
import { withPublications } from '../../store/specs/published-addresses.ts'
import type { ContainerSpec, Placement, ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError } from '../parser/command.ts'
import { applyContainerFlags, readEnvFiles, applyLogDriverFlags } from './container-flags.ts'
import { secretAndConfigFields, type SecretAndConfigReferences } from './secret-flags.ts'
import { parseHealthcheckFlags } from './healthcheck.ts'
import { parseServiceSwap } from './limit-flags.ts'
import { parseMount } from './mount.ts'
import { parseNetworkAttachment } from './network-attachment.ts'
import { parsePublish } from './publish.ts'
import { withRunOptionFlags } from './run-option-flags.ts'
import {
  parseContainerSettings,
  parseEndpointMode,
  resolveEnvEntry,
  parseGenericResource,
  optionalListField,
  parsePairs,
  parsePreference,
  parseResources,
  parseRestartPolicy,
  type Environment,
} from './service-parts.ts'
import { parseUpdateConfig } from './update-config.ts'

/** @throws CommandError */
export function buildServiceSpec(
  args: Arguments,
  environment: Environment,
  secretsAndConfigs: SecretAndConfigReferences,
): ServiceSpec {
  const ports = args.list('publish').flatMap(parsePublish)
  const spec = {
    Name: args.text('name') ?? '',
    Labels: parsePairs(args.list('label')),
    TaskTemplate: buildTaskTemplate(args, environment, secretsAndConfigs),
    Mode: buildMode(args),
    ...withoutUndefined({
      UpdateConfig: parseUpdateConfig(args, 'update'),
      RollbackConfig: parseUpdateConfig(args, 'rollback'),
    }),
    EndpointSpec: { Mode: parseEndpointMode(args) ?? 'vip' },
  }
  return withPublications(withRunOptionFlags(args, spec), ports)
}

function buildTaskTemplate(
  args: Arguments,
  environment: Environment,
  secretsAndConfigs: SecretAndConfigReferences,
): TaskSpec {
  const restart = parseRestartPolicy(args)
  const genericResources = args.list('generic-resource').map(parseGenericResource)
  return {
    ContainerSpec: {
      ...buildContainerSpec(args, environment),
      ...secretAndConfigFields(secretsAndConfigs),
    },
    Resources: {
      ...parseServiceSwap(args),
      Limits: parseResources(args, 'limit'),
      Reservations: {
        ...parseResources(args, 'reserve'),
        ...(genericResources.length === 0 ? {} : { GenericResources: genericResources }),
      },
    },
    ...(Object.keys(restart).length === 0 ? {} : { RestartPolicy: restart }),
    Placement: buildPlacement(args),
    ...buildNetworks(args),
    ...applyLogDriverFlags(args, undefined),
    ForceUpdate: 0,
    Runtime: 'container',
  }
}

function buildContainerSpec(args: Arguments, environment: Environment): ContainerSpec {
  const [image = '', ...containerArgs] = args.positionals
  const flagEnv = args.list('env').flatMap((text) => resolveEnvEntry(text, environment))
  const env = [...readEnvFiles(args, environment), ...flagEnv]
  const mounts = args.list('mount').map(parseMount)
  return {
    Image: image,
    ...(containerArgs.length === 0 ? {} : { Args: containerArgs }),
    ...optionalListField('Env', env),
    ...(mounts.length === 0 ? {} : { Mounts: mounts }),
    ...(args.has('container-label') ? { Labels: parsePairs(args.list('container-label')) } : {}),
    ...parseContainerSettings(args),
    ...applyContainerFlags(args, { Image: image }),
    ...parseHealthcheckFlags(args),
    ...optionalListField('CapabilityAdd', args.list('cap-add')),
    ...optionalListField('CapabilityDrop', args.list('cap-drop')),
  }
}

function buildNetworks(args: Arguments): Pick<TaskSpec, 'Networks'> {
  const networks = args.list('network').map(parseNetworkAttachment)
  return networks.length === 0 ? {} : { Networks: networks }
}

/** @throws CommandError if the mode is unknown, or if `--replicas` is set for a global service */
function buildMode(args: Arguments): NonNullable<ServiceSpec['Mode']> {
  const replicas = args.number('replicas', 'uint')
  const isScheduled = args.has('schedule') || hasSchedule(parsePairs(args.list('label')))
  const mode = args.text('mode') ?? (isScheduled ? 'replicated-job' : 'replicated')
  const concurrency = maxConcurrent(args, { isReplicatedJob: mode === 'replicated-job' })
  if (replicas !== undefined && mode.startsWith('global')) {
    throw new CommandError('replicas can only be used with replicated or replicated-job mode')
  }
  switch (mode) {
    case 'replicated':
      return { Replicated: { Replicas: replicas ?? 1 } }
    case 'global':
      return { Global: {} }
    case 'replicated-job':
      return {
        ReplicatedJob: {
          MaxConcurrent: concurrency ?? replicas ?? 1,
          TotalCompletions: replicas ?? 1,
        },
      }
    case 'global-job':
      return { GlobalJob: {} }
    default:
      throw new CommandError(
        `Unknown mode: ${mode}, only replicated, global, replicated-job and global-job supported`,
      )
  }
}

/**
 * Returns the value of `--max-concurrent`.
 * @throws CommandError
 */
export function maxConcurrent(
  args: Arguments,
  { isReplicatedJob }: { readonly isReplicatedJob: boolean },
): number | undefined {
  const value = args.number('max-concurrent', 'uint')
  if (value === 0) throw new CommandError('max-concurrent must be at least 1')
  if (value === undefined || isReplicatedJob) return value
  throw new CommandError('max-concurrent can only be used with replicated-job mode')
}

function buildPlacement(args: Arguments): Placement {
  const constraints = args.list('constraint')
  const preferences = args.list('placement-pref').map(parsePreference)
  return {
    ...(constraints.length === 0 ? {} : { Constraints: constraints }),
    ...(preferences.length === 0 ? {} : { Preferences: preferences }),
    ...withoutUndefined({ MaxReplicas: args.number('replicas-max-per-node', 'uint') }),
  }
}

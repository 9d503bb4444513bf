/**
 * Builds a service spec from the flags of `service create`, in the same shape that the Docker CLI
 * sends.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { ContainerSpec, Placement, ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError } from '../parser/command.ts'
import { containerExtras, fileEnvironment, logDriver } from './container-flags.ts'
import { filesMember } from './secret-flags.ts'
import type { FileReferences } from './secret-flags.ts'
import { healthcheckMember } from './healthcheck.ts'
import { parseMount } from './mount.ts'
import { parseNetworkAttachment } from './network-attachment.ts'
import { parsePublish } from './publish.ts'
import {
  containerSettings,
  endpointMode,
  environmentEntry,
  parseGenericResource,
  listMember,
  parsePairs,
  parsePreference,
  resources,
  restartPolicy,
} from './service-parts.ts'
import type { Environment } from './service-parts.ts'
import { parseUpdateConfig } from './update-config.ts'

/** @throws CommandError */
export function buildServiceSpec(
  given: Arguments,
  environment: Environment,
  files: FileReferences,
): ServiceSpec {
  const ports = given.list('publish').flatMap(parsePublish)
  return {
    Name: given.text('name') ?? '',
    Labels: parsePairs(given.list('label')),
    TaskTemplate: taskTemplate(given, environment, files),
    Mode: buildMode(given),
    ...withoutUndefined({
      UpdateConfig: parseUpdateConfig(given, 'update'),
      RollbackConfig: parseUpdateConfig(given, 'rollback'),
    }),
    EndpointSpec: {
      Mode: endpointMode(given) ?? 'vip',
      ...(ports.length === 0 ? {} : { Ports: ports }),
    },
  }
}

function taskTemplate(given: Arguments, environment: Environment, files: FileReferences): TaskSpec {
  const restart = restartPolicy(given)
  const generic = given.list('generic-resource').map(parseGenericResource)
  return {
    ContainerSpec: { ...containerSpec(given, environment), ...filesMember(files) },
    Resources: {
      Limits: resources(given, 'limit'),
      Reservations: {
        ...resources(given, 'reserve'),
        ...(generic.length === 0 ? {} : { GenericResources: generic }),
      },
    },
    ...(Object.keys(restart).length === 0 ? {} : { RestartPolicy: restart }),
    Placement: placement(given),
    ...networksMember(given),
    ...logDriver(given, undefined),
    ForceUpdate: 0,
    Runtime: 'container',
  }
}

function containerSpec(given: Arguments, environment: Environment): ContainerSpec {
  const [image = '', ...args] = given.positionals
  const flagEnv = given.list('env').flatMap((text) => environmentEntry(text, environment))
  const env = [...fileEnvironment(given, environment), ...flagEnv]
  const mounts = given.list('mount').map(parseMount)
  return {
    Image: image,
    ...(args.length === 0 ? {} : { Args: args }),
    ...listMember('Env', env),
    ...(mounts.length === 0 ? {} : { Mounts: mounts }),
    ...(given.has('container-label') ? { Labels: parsePairs(given.list('container-label')) } : {}),
    ...containerSettings(given),
    ...containerExtras(given, { Image: image }),
    ...healthcheckMember(given),
    ...listMember('CapabilityAdd', given.list('cap-add')),
    ...listMember('CapabilityDrop', given.list('cap-drop')),
  }
}

function networksMember(given: Arguments): Pick<TaskSpec, 'Networks'> {
  const networks = given.list('network').map(parseNetworkAttachment)
  return networks.length === 0 ? {} : { Networks: networks }
}

/** @throws CommandError if the mode is unknown, or if `--replicas` is set for a global service */
function buildMode(given: Arguments): NonNullable<ServiceSpec['Mode']> {
  const replicas = given.number('replicas', 'uint')
  const mode = given.text('mode') ?? 'replicated'
  switch (mode) {
    case 'replicated':
      return { Replicated: { Replicas: replicas ?? 1 } }
    case 'global':
      if (replicas !== undefined) {
        throw new CommandError('replicas can only be used with replicated or replicated-job mode')
      }
      return { Global: {} }
    case 'replicated-job':
      return {
        ReplicatedJob: {
          MaxConcurrent: given.number('max-concurrent', 'uint') ?? replicas ?? 1,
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

function placement(given: Arguments): Placement {
  const constraints = given.list('constraint')
  const preferences = given.list('placement-pref').map(parsePreference)
  return {
    ...(constraints.length === 0 ? {} : { Constraints: constraints }),
    ...(preferences.length === 0 ? {} : { Preferences: preferences }),
    ...withoutUndefined({ MaxReplicas: given.number('replicas-max-per-node', 'uint') }),
  }
}

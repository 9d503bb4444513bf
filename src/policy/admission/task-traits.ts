/** Derives the traits of a service's task or a standalone container from its settings. */
import type { HostAccess } from '../../store/specs/device-options.ts'
import { hostExposures } from '../../store/specs/kernel-options.ts'
import { isCustom, isDisabled } from '../../store/specs/security-modes.ts'
import type { ContainerSpec, TaskSpec } from '../../store/specs/spec.ts'
import { mountTraits } from './mount-traits.ts'
import { privilegedTraits, type Limit, type Trait } from './traits.ts'

const SPEC = 'TaskTemplate.ContainerSpec'

/** The name of each setting in the API for services, and in that for containers. */
const FIELDS = {
  image: [`${SPEC}.Image`, 'Image'],
  user: [`${SPEC}.User`, 'User'],
  mounts: [`${SPEC}.Mounts`, 'Mounts'],
  capabilities: [`${SPEC}.CapabilityAdd`, 'HostConfig.CapAdd'],
  security: [`${SPEC}.Privileges`, 'HostConfig.SecurityOpt'],
  network: ['TaskTemplate.Networks', 'HostConfig.NetworkMode'],
  privileged: ['Labels[skein.privileged]', 'HostConfig.Privileged'],
  devices: ['Labels[skein.devices]', 'HostConfig.Devices'],
  deviceRules: ['Labels[skein.device-cgroup-rules]', 'HostConfig.DeviceCgroupRules'],
  userns: ['Labels[skein.userns]', 'HostConfig.UsernsMode'],
  memory: ['TaskTemplate.Resources.Limits.MemoryBytes', 'HostConfig.Memory'],
  cpus: ['TaskTemplate.Resources.Limits.NanoCPUs', 'HostConfig.NanoCpus'],
  pids: ['TaskTemplate.Resources.Limits.Pids', 'HostConfig.PidsLimit'],
} as const

/** The settings of a task or container. */
export interface TaskSettings {
  readonly kind: 'service' | 'container'
  readonly spec: TaskSpec
  readonly isOnHostNetwork: boolean
  /** Defaults to the spec's `RunOptions`. */
  readonly access?: {
    readonly [Name in keyof HostAccess]?: HostAccess[Name] | undefined
  }
  /** A standalone container can limit its CPU time with a quota instead. */
  readonly cpuQuota?: number | undefined
}

export function fieldName(kind: TaskSettings['kind'], setting: keyof typeof FIELDS): string {
  return FIELDS[setting][kind === 'service' ? 0 : 1]
}

/** Returns all traits except those of the user, which depend on the image (`user-traits.ts`). */
export function taskTraits(settings: TaskSettings): Trait[] {
  const { kind, spec, isOnHostNetwork } = settings
  const { Image: reference, Mounts, CapabilityAdd, Privileges } = spec.ContainerSpec
  const field = (setting: keyof typeof FIELDS): string => fieldName(kind, setting)
  const traits: Trait[] = [
    { type: 'image', field: field('image'), reference },
    ...accessTraits(settings),
    ...mountTraits(Mounts ?? [], field('mounts')),
  ]
  for (const subject of weakenedConfinement(Privileges)) {
    traits.push({ type: 'privilege', field: field('security'), subject })
  }
  if (isOnHostNetwork) {
    const [subject, advice] = ["the host's network", 'use another network and publish the ports']
    traits.push({ type: 'host-network', field: field('network'), subject, advice })
  }
  for (const name of CapabilityAdd ?? []) {
    traits.push({ type: 'capability', field: field('capabilities'), name })
  }
  for (const limit of missingLimits(settings)) {
    traits.push({ type: 'missing-limit', field: field(limit), limit })
  }
  return traits
}

function accessTraits({ kind, spec, access = spec.RunOptions ?? {} }: TaskSettings): Trait[] {
  const traits = access.isPrivileged === true ? privilegedTraits(fieldName(kind, 'privileged')) : []
  for (const { source } of access.devices ?? []) {
    traits.push({ type: 'device', field: fieldName(kind, 'devices'), subject: `device ${source}` })
  }
  for (const rule of access.deviceRules ?? []) {
    const subject = `the device cgroup rule "${rule}"`
    traits.push({ type: 'device', field: fieldName(kind, 'deviceRules'), subject })
  }
  for (const { label, subject } of hostExposures(spec.RunOptions)) {
    traits.push({ type: 'privilege', field: `Labels[${label}]`, subject })
  }
  if (spec.RunOptions?.userns === 'host') {
    const subject = "the host's user namespace"
    traits.push({ type: 'privilege', field: fieldName(kind, 'userns'), subject })
  }
  return traits
}

function weakenedConfinement(privileges: ContainerSpec['Privileges']): string[] {
  const { Seccomp, AppArmor, SELinuxContext } = privileges ?? {}
  const settings = {
    'running without seccomp': isDisabled(Seccomp),
    'a custom seccomp profile': isCustom(Seccomp),
    'running without AppArmor': isDisabled(AppArmor),
    'running without an SELinux label': SELinuxContext?.Disable === true,
    'a custom SELinux type': Boolean(SELinuxContext?.Type),
  }
  return Object.entries(settings).flatMap(([subject, isSet]) => (isSet ? [subject] : []))
}

function missingLimits({ spec, cpuQuota = 0 }: TaskSettings): Limit[] {
  const { MemoryBytes = 0, NanoCPUs = 0, Pids = 0 } = spec.Resources?.Limits ?? {}
  const values = { memory: MemoryBytes, cpus: Math.max(NanoCPUs, cpuQuota), pids: Pids }
  return (['memory', 'cpus', 'pids'] as const).filter((limit) => !(values[limit] > 0))
}

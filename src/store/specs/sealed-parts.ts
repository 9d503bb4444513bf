/**
 * What may be secret in a container's spec, so that it stands sealed in the swarm's log from format
 * 2 on (`cluster/keys/sealed-specs.ts`).
 */
import { ACCOUNT } from './spec.ts'
import type { ContainerSpec, Labels, MountSpec } from './spec.ts'

/** What is sealed of a container's spec. */
export interface Part {
  /** Where it stands sealed. */
  readonly sealed: 'SealedEnv' | 'SealedAccount' | 'SealedOptions'
  /** Its key in a task. */
  readonly taskKey: 'environmentKey' | 'accountKey' | 'optionsKey'
  readonly purpose: string
  /** Undefined or empty: the container has none. */
  readonly read: (container: ContainerSpec) => Plain | undefined
  readonly without: (container: ContainerSpec) => ContainerSpec
  readonly with: (container: ContainerSpec, plain: Plain) => ContainerSpec
}

/** A part in clear text. */
export type Plain = readonly (string | Labels)[] | string

export const ENVIRONMENT: Part = {
  sealed: 'SealedEnv',
  taskKey: 'environmentKey',
  purpose: 'skein environment',
  read: ({ Env }) => Env,
  without: ({ Env: _env, ...rest }) => rest,
  with: (container, plain) => ({ ...container, Env: plain as readonly string[] }),
}

export const REGISTRY_ACCOUNT: Part = {
  sealed: 'SealedAccount',
  taskKey: 'accountKey',
  purpose: 'skein registry account',
  read: (container) => container[ACCOUNT],
  without: ({ [ACCOUNT]: _account, ...rest }) => rest,
  with: (container, plain) => ({ ...container, [ACCOUNT]: plain as string }),
}

/** Those of volumes, for each mount, in their order; empty ones stay in their places meanwhile. */
export const VOLUME_OPTIONS: Part = {
  sealed: 'SealedOptions',
  taskKey: 'optionsKey',
  purpose: 'skein volume options',
  read({ Mounts }) {
    const all = (Mounts ?? []).map(optionsOf)
    return all.some((options) => Object.keys(options).length > 0) ? all : undefined
  },
  without: (container) => withOptions(container, () => ({})),
  with: (container, plain) =>
    withOptions(container, (at) => (plain as readonly Labels[])[at] ?? {}),
}

export const PARTS: readonly Part[] = [ENVIRONMENT, REGISTRY_ACCOUNT, VOLUME_OPTIONS]

function optionsOf({ VolumeOptions }: MountSpec): Labels {
  return VolumeOptions?.DriverConfig?.Options ?? {}
}

/** With other options where there are some, or the place of some. */
function withOptions(container: ContainerSpec, optionsAt: (at: number) => Labels): ContainerSpec {
  if (!container.Mounts) return container
  const Mounts = container.Mounts.map((mount, at): MountSpec => {
    const { VolumeOptions } = mount
    if (!VolumeOptions?.DriverConfig?.Options) return mount
    const DriverConfig = { ...VolumeOptions.DriverConfig, Options: optionsAt(at) }
    return { ...mount, VolumeOptions: { ...VolumeOptions, DriverConfig } }
  })
  return { ...container, Mounts }
}

/** Those that the first release stored in clear text. */
export const ONCE_CLEAR: readonly Part[] = [ENVIRONMENT, VOLUME_OPTIONS]

/** Whether a part stands there as it was typed. */
export function isClear(part: Part, container: ContainerSpec): boolean {
  // Go's clients write null where they mean nothing.
  return (part.read(container) ?? []).length > 0
}

/**
 * The parts of a container spec that may be secret. With the `sealedSpecs` feature they are
 * encrypted in the swarm's log (`cluster/keys/sealed-specs.ts`).
 */
import { CREDENTIALS, type ContainerSpec, type Labels, type MountSpec } from './spec.ts'

/** One sealed part of a container spec. */
export interface SealedPart {
  /** The spec field that holds the ciphertext. */
  readonly sealed: 'SealedEnv' | 'SealedAccount' | 'SealedOptions'
  /** The task field that holds the key. */
  readonly taskKey: 'environmentKey' | 'accountKey' | 'optionsKey'
  readonly purpose: string
  /** Returns undefined or an empty value if the container does not have this part. */
  readonly read: (container: ContainerSpec) => Plaintext | undefined
  readonly without: (container: ContainerSpec) => ContainerSpec
  readonly with: (container: ContainerSpec, plain: Plaintext) => ContainerSpec
}

/** A part in clear text. */
export type Plaintext = readonly (string | Labels)[] | string

export const ENVIRONMENT: SealedPart = {
  sealed: 'SealedEnv',
  taskKey: 'environmentKey',
  purpose: 'skein environment',
  read: ({ Env }) => Env,
  without: ({ Env: _env, ...rest }) => rest,
  with: (container, plain) => ({ ...container, Env: plain as readonly string[] }),
}

export const REGISTRY_CREDENTIALS: SealedPart = {
  sealed: 'SealedAccount',
  taskKey: 'accountKey',
  purpose: 'skein registry account',
  read: (container) => container[CREDENTIALS],
  without: ({ [CREDENTIALS]: _credentials, ...rest }) => rest,
  with: (container, plain) => ({ ...container, [CREDENTIALS]: plain as string }),
}

/** The volume options of each mount, in order. A sealed spec keeps empty objects in their place. */
export const VOLUME_OPTIONS: SealedPart = {
  sealed: 'SealedOptions',
  taskKey: 'optionsKey',
  purpose: 'skein volume options',
  read({ Mounts }) {
    const all = (Mounts ?? []).map(optionsOf)
    return all.some((options) => Object.keys(options).length > 0) ? all : undefined
  },
  without: (container) => withOptions(container, () => ({})),
  with: (container, plain) =>
    withOptions(container, (index) => (plain as readonly Labels[])[index] ?? {}),
}

export const SEALED_PARTS: readonly SealedPart[] = [
  ENVIRONMENT,
  REGISTRY_CREDENTIALS,
  VOLUME_OPTIONS,
]

function optionsOf({ VolumeOptions }: MountSpec): Labels {
  return VolumeOptions?.DriverConfig?.Options ?? {}
}

/** Replaces the driver options of each mount that has options or an empty placeholder for them. */
function withOptions(
  container: ContainerSpec,
  optionsAt: (index: number) => Labels,
): ContainerSpec {
  if (!container.Mounts) return container
  const Mounts = container.Mounts.map((mount, index): MountSpec => {
    const { VolumeOptions } = mount
    if (!VolumeOptions?.DriverConfig?.Options) return mount
    const DriverConfig = { ...VolumeOptions.DriverConfig, Options: optionsAt(index) }
    return { ...mount, VolumeOptions: { ...VolumeOptions, DriverConfig } }
  })
  return { ...container, Mounts }
}

/** The parts that were stored in clear text before the `sealedSpecs` feature. */
export const FORMERLY_CLEAR_PARTS: readonly SealedPart[] = [ENVIRONMENT, VOLUME_OPTIONS]

/** Whether the container has this part in clear text. */
export function isInClearText(part: SealedPart, container: ContainerSpec): boolean {
  // Go clients send null for an empty list.
  return (part.read(container) ?? []).length > 0
}

/** Decides whether a standalone container runs in a user namespace. */
import type { NamespaceMaker } from '../../host/kernel-names.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import { networkNamespaceMaker } from '../../runtime/shared/id-mapping.ts'
import type { ContainerCreateRequest } from '../../runtime/standalone-container.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { isRemapped } from '../../store/specs/user-namespace.ts'
import { withRuntime } from './container-runtime.ts'

/**
 * Returns the spec of a new container. It records that the container is remapped, so that this does
 * not change with the daemon's options.
 * @throws INVALID_ARGUMENT if its settings cannot be remapped, UNAVAILABLE if the node cannot remap
 */
export async function withUserNamespace(
  runtimes: Runtimes,
  { spec, local, network }: ContainerCreateRequest,
): Promise<TaskSpec> {
  const { remapping } = runtimes
  if (!isRemapped(spec, remapping.isDefault)) return spec
  const executor = await runtimes.select(await withRuntime(runtimes, spec))
  await remapping.require(spec, { ...local, isOnHostNetwork: network.type === 'host' }, executor)
  return { ...spec, RunOptions: { ...spec.RunOptions, userns: 'remap' } }
}

/** Returns undefined if the container is not remapped. @throws UNAVAILABLE */
export async function namespaceMakerFor(
  { remapping }: Runtimes,
  { spec }: Pick<ContainerCreateRequest, 'spec'>,
): Promise<NamespaceMaker | undefined> {
  return isRemapped(spec) ? networkNamespaceMaker(await remapping.mapping()) : undefined
}

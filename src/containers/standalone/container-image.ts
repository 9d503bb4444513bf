/** Selects the image of a new standalone container. Pulling a missing one is up to the client. */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { isWasmArchitecture } from '../../formats/wasm-platform.ts'
import { choosePlatform, formatPlatform, parsePlatform } from '../../image/oci/platform.ts'
import type { Platform } from '../../image/oci/platform.ts'
import type { Images, ImageSummary, ReadyImage } from '../../image/interfaces.ts'
import type { CreateOptions, ImageDefaults } from '../../runtime/standalone-container.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { assertRuntimeSuits, usesWasm } from '../../store/specs/wasm-tasks.ts'

/**
 * Makes the image ready to run, and returns it with its ID.
 * @throws NOT_FOUND, or INVALID_ARGUMENT if it would not run with its runtime or platform
 */
export async function prepareImage(
  images: Images,
  spec: TaskSpec,
  { signal, platform }: CreateOptions,
): Promise<{ readonly id: string; readonly image: ReadyImage }> {
  const requested = platform === undefined ? undefined : parsePlatform(platform)
  const reference = spec.ContainerSpec.Image
  const summary = await findImage(images, reference, signal)
  const wantsWasm = usesWasm(spec)
  const image = await images.ensure(summary.id, { signal, wantsWasm }).catch((error: unknown) => {
    // Clients would answer NOT_FOUND by pulling an index that has no WebAssembly variant.
    if (wantsWasm && isSwarmError(error, 'NOT_FOUND')) {
      const isWasm = isWasmArchitecture(summary.platform.architecture)
      assertRuntimeSuits(spec, { isWasm }, 'container')
    }
    throw error
  })
  assertRuntimeSuits(spec, image, 'container')
  if (requested !== undefined) {
    // The summary describes another variant if `ensure` had to fetch the one for this node.
    const selected = (await images.find(`image@${image.digest}`)) ?? summary
    assertPlatform(reference, selected, requested)
  }
  return { id: summary.id, image }
}

/** Fetches the image if only another node has it. */
async function findImage(
  images: Images,
  reference: string,
  signal: AbortSignal,
): Promise<ImageSummary> {
  const present = await images.find(reference)
  if (present !== undefined) return present
  const resolved = await images
    .resolve(reference, { signal, needsHolder: true })
    .catch(() => undefined)
  if (resolved !== undefined && resolved.manifest === undefined) {
    await images.ensure(reference, { signal })
    const fetched = await images.find(reference)
    if (fetched !== undefined) return fetched
  }
  throw new SwarmError('NOT_FOUND', `No such image: ${reference}`)
}

/** An older variant of the same architecture is accepted, such as `arm/v6` for `arm/v7`. */
function assertPlatform(reference: string, image: ImageSummary, requested: Platform): void {
  const { architecture } = image.platform
  const isSameArchitecture =
    architecture === requested.architecture || isWasmArchitecture(architecture)
  if (isSameArchitecture && choosePlatform([image], requested) !== undefined) return
  const wanted = formatPlatform(requested)
  const message =
    `image ${reference} runs as ${formatPlatform(image.platform)} on this node, not as ${wanted}: ` +
    `omit the platform, or use an image that is built only for ${wanted}`
  throw new SwarmError('INVALID_ARGUMENT', message)
}

export function imageDefaults(config: ReadyImage['config']): ImageDefaults {
  const { env, entrypoint, command, workingDirectory, user, exposedPorts } = config
  return { env, entrypoint, command, workingDirectory, user, exposedPorts }
}

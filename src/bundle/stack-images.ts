/** The images of a bundle's stack: which ones to pack, and how services refer to them at a site. */
import { SwarmError } from '../base/errors.ts'
import type { NodeJson } from '../client/swarm-json.ts'
import type { Stack } from '../compose/load.ts'
import { taggedImage } from '../compose/specs/container-spec.ts'
import { IMAGE_LABEL } from '../compose/stack-names.ts'
import { isWasmArchitecture } from '../formats/wasm-platform.ts'
import {
  WASM_PLATFORM,
  choosePlatform,
  formatPlatform,
  normalisePlatform,
  parsePlatform,
} from '../image/oci/platform.ts'
import type { Platform } from '../image/oci/platform.ts'
import { parseReference } from '../image/oci/reference.ts'
import { RUNTIME_LABEL } from '../store/specs/run-options.ts'
import type { ServiceSpec } from '../store/specs/spec.ts'
import { WASM_RUNTIME } from '../store/specs/wasm-tasks.ts'
import { imagePath } from '../trust/tuf/image-paths.ts'
import type { BundleContent } from './file/content.ts'
import type { ImageRequest } from './file/pack-content.ts'

type PackedImage = BundleContent['images'][number]

const IMAGE_ID = /^(?:sha256:)?[0-9a-f]{64}$/

/** @throws INVALID_ARGUMENT */
export function imagesToPack({ services }: Stack, platforms: readonly string[]): ImageRequest[] {
  const requests = new Map<string, ImageRequest>()
  for (const [name, { image = '', runtime, deploy }] of Object.entries(services)) {
    if (image === '' || IMAGE_ID.test(image)) {
      const problem = 'a bundle signs images by name, so it needs an image such as web:1'
      throw new SwarmError('INVALID_ARGUMENT', `service ${name}: ${problem}`)
    }
    const reference = taggedImage(image)
    const isWasm = (deploy?.labels?.[RUNTIME_LABEL] ?? runtime) === WASM_RUNTIME
    const wanted = isWasm ? [formatPlatform(WASM_PLATFORM)] : platforms
    const earlier = requests.get(reference)?.platforms ?? []
    requests.set(reference, { reference, platforms: [...new Set([...earlier, ...wanted])] })
  }
  return [...requests.values()]
}

/** A signature needs a tag, so one is made up for an image that has only a digest. */
export function signaturePath({ reference, digest }: PackedImage): string {
  const { name, tag = digest.replace(':', '-') } = parseReference(reference)
  return imagePath({ name, tag })
}

/** Returns a line for each service whose image is not in the bundle. */
export function missingImages({ services }: Stack, { images }: BundleContent): string[] {
  return Object.entries(services)
    .filter(([, { image = '' }]) => findImage(images, image) === undefined)
    .map(([name, { image }]) => `service ${name}: the image ${image} is not in the bundle`)
}

/** Returns a line for each image that none of the nodes could run. */
export function platformProblems({ images }: BundleContent, nodes: readonly NodeJson[]): string[] {
  const hosts = nodes.map(({ Description: { Platform } }) =>
    normalisePlatform({ os: Platform.OS, architecture: Platform.Architecture }),
  )
  const names = [...new Set(hosts.map(formatPlatform))].join(',')
  return images
    .filter(({ platforms }) => {
      const offered = platforms.map((text) => ({ platform: parsePlatform(text) }))
      // The scheduler also ignores variants, which nodes do not report.
      const runs = ({ platform }: (typeof offered)[number], host: Platform): boolean =>
        isWasmArchitecture(platform.architecture) ||
        platform.architecture === host.architecture ||
        choosePlatform([{ platform }], host) !== undefined
      return !offered.some((image) => hosts.some((host) => runs(image, host)))
    })
    .map(
      ({ reference, platforms }) =>
        `image ${reference} is for ${platforms.join(', ')}, which no node can run; create the ` +
        `bundle with --platform ${names}`,
    )
}

/** Pins the image to the bundle's digest, and the tasks to the platforms that were packed. */
export function withBundledImage(spec: ServiceSpec, { images }: BundleContent): ServiceSpec {
  const packed = findImage(images, spec.Labels?.[IMAGE_LABEL] ?? '')
  if (packed === undefined) return spec
  const Image = `${packed.reference.replace(/@.*/, '')}@${packed.digest}`
  const Platforms = packed.platforms
    .map(parsePlatform)
    .map(({ os, architecture }) => ({ Architecture: architecture, OS: os }))
  const { ContainerSpec, Placement } = spec.TaskTemplate
  const TaskTemplate = {
    ...spec.TaskTemplate,
    ContainerSpec: { ...ContainerSpec, Image },
    Placement: { ...Placement, Platforms },
  }
  return { ...spec, TaskTemplate }
}

function findImage(images: readonly PackedImage[], image: string): PackedImage | undefined {
  return images.find(({ reference }) => reference === taggedImage(image))
}

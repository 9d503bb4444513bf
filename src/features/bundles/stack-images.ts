/** The images of a bundle's stack: which ones to pack, and how services refer to them at a site. */
import { SwarmError } from '../../base/errors.ts'
import { nameList } from '../../base/wording.ts'
import type { Stack } from '../../compose/load.ts'
import { taggedImage } from '../../compose/specs/container-spec.ts'
import { IMAGE_LABEL } from '../../compose/stack-names.ts'
import { isWasmArchitecture } from '../../formats/wasm-platform.ts'
import {
  WASM_PLATFORM,
  choosePlatform,
  formatPlatform,
  normalisePlatform,
  parsePlatform,
  type Platform,
} from '../../image/oci/platform.ts'
import { parseReference } from '../../image/oci/reference.ts'
import { RUNTIME_LABEL } from '../../store/specs/run-options.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { WASM_RUNTIME } from '../../store/specs/wasm-tasks.ts'
import { imagePath } from '../../trust/tuf/image-paths.ts'
import type { BundleContent } from './file/content.ts'
import type { ImageRequest } from './file/pack-content.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'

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

/** An image that no node can run is a problem, and one that only some can run gets a warning. */
export function checkPlatforms(
  { images }: Pick<BundleContent, 'images'>,
  nodes: readonly NodeJson[],
): Record<'problems' | 'warnings', string[]> {
  const names = [...new Set(nodes.map((node) => formatPlatform(platformOf(node))))].join(',')
  const advice = `create the bundle with --platform ${names}`
  const [problems, warnings]: [string[], string[]] = [[], []]
  for (const { reference, platforms } of images) {
    const unable = nodes
      .filter((node) => !platforms.some((text) => runsOn(parsePlatform(text), platformOf(node))))
      .map(({ Description }) => Description.Hostname)
    const subject = `image ${reference} is for ${platforms.join(', ')}`
    if (unable.length === nodes.length) {
      problems.push(`${subject}, which no node can run; ${advice}`)
    } else if (unable.length > 0) {
      warnings.push(
        `WARNING: ${subject}, so it will not run on ${nameList(unable)}. If it should, ${advice}.`,
      )
    }
  }
  return { problems, warnings }
}

function platformOf({ Description: { Platform: platform } }: NodeJson): Platform {
  return normalisePlatform({ os: platform.OS, architecture: platform.Architecture })
}

/** The scheduler also ignores variants, which nodes do not report. */
function runsOn(platform: Platform, host: Platform): boolean {
  return (
    isWasmArchitecture(platform.architecture) ||
    platform.architecture === host.architecture ||
    choosePlatform([{ platform }], host) !== undefined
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

/** Finds the images that a build starts from, and the platforms on which it runs programs. */
import { isSwarmError } from '../../../base/errors.ts'
import { decodeSource } from '../../../compose/source-text.ts'
import type { Platform } from '../../../image/oci/platform.ts'
import { canonicalTag, tryParseReference } from '../../../image/oci/reference.ts'
import { parseDockerfile } from '../dockerfile/instructions.ts'
import { planBuild, sourcesOf, type Stage } from '../dockerfile/stages.ts'
import type { BuildOptions } from './build-api.ts'

export interface NeededImage {
  /** The name in the Dockerfile. */
  readonly name: string
  /** The result of {@link imageKey} for the image, which a named context may have replaced. */
  readonly key: string
  readonly platform: Platform
  /** Whether a stage has the same name, as in `FROM base AS base`. */
  readonly isShadowed?: boolean
}

export interface DockerfileNeeds {
  readonly images: readonly NeededImage[]
  readonly runsOn: readonly Platform[]
  /** Set if the Dockerfile could not be read. Whether it is valid is for the builder to say. */
  readonly problem?: string
}

type Options = Pick<BuildOptions, 'args' | 'target' | 'buildKit'>
type Platforms = Readonly<Record<'platform' | 'host', Platform>>

/** Returns a reference's digest, or else its canonical name. */
export function imageKey(reference: string): string {
  const parsed = tryParseReference(reference)
  return parsed === undefined ? reference : (parsed.digest ?? canonicalTag(parsed))
}

/** `dockerfile` is undefined if it is in a remote context. */
export function dockerfileNeeds(
  dockerfile: Uint8Array | undefined,
  options: Options,
  platforms: Platforms,
): DockerfileNeeds {
  let stages: readonly Stage[] = []
  let problem: string | undefined
  try {
    if (dockerfile !== undefined) stages = neededStages(dockerfile, options, platforms)
  } catch (error) {
    if (!isSwarmError(error, 'INVALID_ARGUMENT', 'UNIMPLEMENTED')) throw error
    problem = error.message
  }
  const named = stages.flatMap(sourcesOf).flatMap(({ source }): NeededImage[] => {
    if (source.type !== 'image') return []
    const key = imageKey(source.reference)
    const isShadowed = stages.some(({ name }) => name !== undefined && imageKey(name) === key)
    return [{ name: source.reference, key, platform: source.platform, isShadowed }]
  })
  const runsOn = stages
    .filter(({ steps }) => steps.some(({ instruction }) => instruction.keyword === 'RUN'))
    .map(({ platform }) => platform)
  const images = withContexts(named, options.buildKit.contexts, platforms.platform)
  return { images, runsOn, ...(problem !== undefined && { problem }) }
}

/** A named context replaces the image or the stage of that name. */
function withContexts(
  images: readonly NeededImage[],
  contexts: Readonly<Record<string, string>>,
  target: Platform,
): NeededImage[] {
  const replaced = new Set(Object.keys(contexts).map(imageKey))
  const replacements = Object.entries(contexts).flatMap(([name, value]) => {
    const [, image] = /^docker-image:\/\/(.+)/.exec(value) ?? []
    if (image === undefined) return []
    const uses = images.filter(({ key }) => key === imageKey(name)).map(({ platform }) => platform)
    const key = imageKey(image)
    return (uses.length === 0 ? [target] : uses).map((platform) => ({ name, key, platform }))
  })
  return [...images.filter(({ key }) => !replaced.has(key)), ...replacements]
}

function neededStages(bytes: Uint8Array, options: Options, platforms: Platforms): readonly Stage[] {
  const parsed = parseDockerfile(decodeSource(Buffer.from(bytes), 'Dockerfile'))
  // The planner refuses some options that BuildKit supports, so it sees only those that matter.
  const instructions = parsed.instructions
    .filter(({ keyword }) => ['ARG', 'FROM', 'COPY', 'RUN'].includes(keyword))
    .map((instruction) => ({
      ...instruction,
      flags: instruction.flags.flatMap((flag) => {
        const [option] = /(?<=^--|[=,]"?)(?:from|platform)=[^,]+/.exec(flag) ?? []
        return option === undefined ? [] : `--${option.replaceAll('"', '')}`
      }),
    }))
  const settings = { target: options.target, buildArgs: new Map(Object.entries(options.args)) }
  return planBuild({ ...parsed, instructions }, { ...settings, ...platforms }).stages
}

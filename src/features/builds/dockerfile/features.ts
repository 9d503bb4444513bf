/**
 * Rejects Dockerfile features that the installed Buildah lacks. Buildah itself would fail only on
 * reaching the step, often with a message that does not name the cause.
 */
import { dockerfileError, type Instruction } from './instructions.ts'
import type { Mount } from './mounts.ts'
import type { BuildPlan } from './stages.ts'

interface Feature {
  /** The first release of Buildah 1.x that has the feature. Source: Buildah's changelog. */
  readonly minorVersion: number
  readonly workaround: string
}

/** Buildah 1.33 and 1.34 accept them, but reuse a cached step after its text has changed. */
const HERE_DOCUMENTS: Feature = {
  minorVersion: 35,
  workaround: 'join the commands with &&, or COPY a file from the context',
}

const GIT_SOURCES: Feature = { minorVersion: 38, workaround: 'clone it in a RUN step' }
const GIT_URL = /(?:^|[\s"])(?:git@|git:\/\/|https?:\/\/[^\s"]+\.git[\s"#])/

const FLAGS: Readonly<Record<string, Feature>> = {
  'RUN --network': { minorVersion: 30, workaround: 'use the --network option of the build' },
  'RUN --security': { minorVersion: Infinity, workaround: 'remove the flag' },
  'RUN --device': { minorVersion: Infinity, workaround: 'remove the flag' },
  'COPY --link': { minorVersion: 41, workaround: 'remove the flag' },
  'COPY --parents': { minorVersion: 40, workaround: 'copy each directory separately' },
  'COPY --exclude': { minorVersion: 38, workaround: 'list the files in .dockerignore' },
  'ADD --link': { minorVersion: 41, workaround: 'remove the flag' },
  'ADD --exclude': { minorVersion: 38, workaround: 'list the files in .dockerignore' },
  'ADD --checksum': { minorVersion: 33, workaround: 'verify the file in a RUN step' },
  'ADD --keep-git-dir': { minorVersion: Infinity, workaround: 'clone it in a RUN step' },
  'HEALTHCHECK --start-interval': { minorVersion: 37, workaround: 'remove the flag' },
}

/** `version` is Buildah's, such as `1.28.2`. @throws INVALID_ARGUMENT */
export function assertSupported({ stages }: BuildPlan, version: string): void {
  const [major = 0, minor = 0] = version.split('.').map(Number)
  for (const { instruction, inputs } of stages.flatMap(({ steps }) => steps)) {
    for (const [name, { minorVersion, workaround }] of featuresOf(instruction)) {
      if (major > 1 || minor >= minorVersion) continue
      const upgrade =
        minorVersion < Infinity ? `, or install Buildah 1.${minorVersion} or later` : ''
      const reason = `Buildah ${version} does not support ${name}; ${workaround}${upgrade}`
      throw dockerfileError(instruction.line, reason)
    }
    for (const { mount } of inputs) if (mount !== undefined) assertMountable(instruction, mount)
  }
}

function featuresOf({ keyword, flags, rest, hereDocuments }: Instruction): [string, Feature][] {
  const features = flags.flatMap((flag): [string, Feature][] => {
    const name = `${keyword} ${flag.split('=', 1)[0]}`
    const feature = FLAGS[name]
    return feature === undefined ? [] : [[name, feature]]
  })
  if (hereDocuments.length > 0) features.unshift(['here-documents', HERE_DOCUMENTS])
  if (keyword === 'ADD' && GIT_URL.test(rest)) features.push(['ADD from Git', GIT_SOURCES])
  return features
}

/** Secrets and SSH agents need a BuildKit session, which Skein does not serve. */
function assertMountable({ line }: Instruction, mount: Mount): void {
  const type = mount.get('type')
  const isRequired = ['', 'true'].includes(mount.get('required') ?? 'false')
  if (!isRequired || (type !== 'secret' && type !== 'ssh')) return
  const advice = 'build with buildx and --load instead'
  throw dockerfileError(line, `this builder cannot provide mounts of type ${type}; ${advice}`)
}

/**
 * Rejects Dockerfile features that the installed Buildah lacks and that a rewrite cannot replace.
 * Buildah itself would fail only on reaching the step, often without naming the cause.
 */
import { GIT_URL, copyPaths } from './copy-steps.ts'
import { unsupported } from './instructions.ts'
import type { BuildPlan, Step } from './stages.ts'

interface Feature {
  /** The first release of Buildah 1.x that has the feature. Source: Buildah's changelog. */
  readonly minorVersion: number
  readonly workaround: string
}

const ALWAYS_SUPPORTED = [
  /^(?:ADD|COPY) --(?:chmod=|chown=|exclude=|link$|link=)/,
  /^COPY --from=/,
  /^RUN --(?:mount=|network=default$)/,
  /^HEALTHCHECK /,
]

const UNKNOWN: Feature = { minorVersion: Infinity, workaround: 'remove the flag' }

const FEATURES: Readonly<Record<string, Feature>> = {
  'RUN --network': { minorVersion: 30, workaround: 'use the --network option of the build' },
  'COPY --parents': { minorVersion: 40, workaround: 'copy each directory separately' },
  'ADD --checksum': { minorVersion: 33, workaround: 'verify the file in a RUN step' },
  'ADD --keep-git-dir': { minorVersion: Infinity, workaround: 'clone it in a RUN step' },
  'ADD from Git': { minorVersion: 38, workaround: 'clone it in a RUN step' },
}

/** `version` is Buildah's, such as `1.28.2`. @throws INVALID_ARGUMENT */
export function assertSupported({ stages, isDraft }: BuildPlan, version: string): void {
  const [major = 0, minor = 0] = version.split('.').map(Number)
  for (const step of stages.flatMap(({ steps }) => steps)) {
    for (const name of featuresOf(step, isDraft)) {
      const { minorVersion, workaround } = FEATURES[name] ?? UNKNOWN
      const exists = minorVersion < Infinity
      if (exists && (major > 1 || minor >= minorVersion)) continue
      const upgrade = exists ? `, install Buildah 1.${minorVersion} or later` : ''
      const reason = `Buildah ${version} does not support ${name}`
      throw unsupported(step.instruction.line, reason, workaround + upgrade)
    }
  }
}

function featuresOf(step: Step, isDraft: boolean): string[] {
  const { keyword, flags } = step.instruction
  const names = flags
    .filter((flag) => !ALWAYS_SUPPORTED.some((pattern) => pattern.test(`${keyword} ${flag}`)))
    .map((flag) => `${keyword} ${flag.split('=', 1)[0]}`)
  const sources = keyword === 'ADD' && !isDraft ? copyPaths(step).sources : []
  return sources.some((source) => GIT_URL.test(source)) ? [...names, 'ADD from Git'] : names
}

/**
 * Parses custom seccomp profiles in Docker's format, where a rule can be limited to certain
 * architectures, capabilities or kernel versions. Follows the behaviour of moby's
 * `profiles/seccomp/seccomp_linux.go`.
 */
import { release } from 'node:os'
import * as z from 'zod'
import { SwarmError, errorText } from '../../../base/errors.ts'
import type { SeccompFilter, SeccompRule } from './seccomp.ts'

/** The condition under which a rule is included or excluded. */
const condition = z
  .looseObject({ caps: z.array(z.string()), arches: z.array(z.string()), minKernel: z.string() })
  .exactPartial()

const argument = z.object({
  index: z.int(),
  value: z.number(),
  valueTwo: z.number().exactOptional(),
  op: z.string(),
})

const profile = z.looseObject({
  defaultAction: z.string(),
  defaultErrnoRet: z.int().exactOptional(),
  architectures: z.array(z.string()).nullish(),
  archMap: z
    .array(z.object({ architecture: z.string(), subArchitectures: z.array(z.string()).nullish() }))
    .nullish(),
  syscalls: z
    .array(
      z.looseObject({
        names: z.array(z.string()),
        action: z.string(),
        errnoRet: z.int().nullish(),
        args: z.array(argument).nullish(),
        includes: condition.nullish(),
        excludes: condition.nullish(),
      }),
    )
    .nullish(),
})

/** Maps Node's architecture names to those of Go and libseccomp. */
const ARCHITECTURES: Readonly<Record<string, readonly [goArchitecture: string, seccomp: string]>> =
  {
    x64: ['amd64', 'SCMP_ARCH_X86_64'],
    ia32: ['386', 'SCMP_ARCH_X86'],
    arm64: ['arm64', 'SCMP_ARCH_AARCH64'],
    arm: ['arm', 'SCMP_ARCH_ARM'],
    riscv64: ['riscv64', 'SCMP_ARCH_RISCV64'],
    s390x: ['s390x', 'SCMP_ARCH_S390X'],
    ppc64: ['ppc64le', 'SCMP_ARCH_PPC64LE'],
  }

/** The container and host against which a profile's conditions are evaluated. */
interface SeccompContext {
  readonly capabilities: readonly string[]
  /** As in `process.arch`. */
  readonly architecture: string
  /** Kernel release, such as `6.1.0-13-amd64`. */
  readonly kernel?: string
}

/**
 * Builds a filter from a profile given as JSON or, as in the API, base64-encoded JSON.
 * @throws INVALID_ARGUMENT
 */
export function customSeccompFilter(text: string, context: SeccompContext): SeccompFilter {
  const { defaultAction, defaultErrnoRet, syscalls, ...parsed } = parse(text)
  const [goArchitecture = context.architecture, native = ''] =
    ARCHITECTURES[context.architecture] ?? []
  const mapped = parsed.archMap?.find(({ architecture }) => architecture === native)
  const architectures = mapped && [native, ...(mapped.subArchitectures ?? [])]
  const allArchitectures = architectures ?? parsed.architectures ?? []
  const rules = (syscalls ?? []).filter(({ includes, excludes }) => {
    return (
      !isExcluded(excludes ?? {}, goArchitecture, context) &&
      isIncluded(includes ?? {}, goArchitecture, context)
    )
  })
  return {
    defaultAction,
    ...(defaultErrnoRet !== undefined && { defaultErrnoRet }),
    ...(allArchitectures.length > 0 && { architectures: allArchitectures }),
    syscalls: rules.map(({ names, action, errnoRet, args }): SeccompRule => ({
      names,
      action,
      ...(typeof errnoRet === 'number' && { errnoRet }),
      ...(args && args.length > 0 && { args }),
    })),
  }
}

function parse(text: string): z.output<typeof profile> {
  const json = text.trimStart().startsWith('{') ? text : Buffer.from(text, 'base64').toString()
  try {
    return profile.parse(JSON.parse(json))
  } catch (cause) {
    throw new SwarmError('INVALID_ARGUMENT', `seccomp profile: ${errorText(cause)}`)
  }
}

type Condition = z.output<typeof condition>

function isExcluded(
  { arches = [], caps = [], minKernel }: Condition,
  architecture: string,
  context: SeccompContext,
): boolean {
  return (
    arches.includes(architecture) ||
    caps.some((name) => context.capabilities.includes(name)) ||
    (minKernel !== undefined && isKernelAtLeast(minKernel, context))
  )
}

function isIncluded(
  { arches = [], caps = [], minKernel }: Condition,
  architecture: string,
  context: SeccompContext,
): boolean {
  return (
    (arches.length === 0 || arches.includes(architecture)) &&
    caps.every((name) => context.capabilities.includes(name)) &&
    (minKernel === undefined || isKernelAtLeast(minKernel, context))
  )
}

/** Whether the kernel version is at least `minimum`. */
function isKernelAtLeast(minimum: string, { kernel = release() }: SeccompContext): boolean {
  const [major = 0, minor = 0] = kernel.split('.').map((part) => parseInt(part, 10))
  const [minimumMajor = 0, minimumMinor = 0] = minimum.split('.').map(Number)
  return major > minimumMajor || (major === minimumMajor && minor >= minimumMinor)
}

/**
 * Seccomp profiles of users, in Docker's form: rules that hold for some processors, capabilities
 * or kernels only. Source: moby `profiles/seccomp/seccomp_linux.go`, in its behaviour.
 */
import { release } from 'node:os'
import { z } from 'zod'
import { SwarmError, errorText } from '../../../base/errors.ts'
import type { SeccompFilter, SeccompRule } from './seccomp.ts'

/** Where a rule holds, or does not. */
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

/** Node's names of processors: Go's, and libseccomp's. */
const PROCESSORS: Readonly<Record<string, readonly [go: string, seccomp: string]>> = {
  x64: ['amd64', 'SCMP_ARCH_X86_64'],
  ia32: ['386', 'SCMP_ARCH_X86'],
  arm64: ['arm64', 'SCMP_ARCH_AARCH64'],
  arm: ['arm', 'SCMP_ARCH_ARM'],
  riscv64: ['riscv64', 'SCMP_ARCH_RISCV64'],
  s390x: ['s390x', 'SCMP_ARCH_S390X'],
  ppc64: ['ppc64le', 'SCMP_ARCH_PPC64LE'],
}

/** What a profile is read for. */
interface SeccompPlace {
  readonly capabilities: readonly string[]
  /** Node's name of the processor. */
  readonly architecture: string
  /** `6.1.0-13-amd64` */
  readonly kernel?: string
}

/**
 * The filter that `text` describes: JSON, or JSON in base64, as the API has it.
 * @throws INVALID_ARGUMENT
 */
export function ownSeccomp(text: string, place: SeccompPlace): SeccompFilter {
  const { defaultAction, defaultErrnoRet, syscalls, ...given } = parse(text)
  const [go = place.architecture, own = ''] = PROCESSORS[place.architecture] ?? []
  const mapped = given.archMap?.find(({ architecture }) => architecture === own)
  const architectures = mapped && [own, ...(mapped.subArchitectures ?? [])]
  const all = architectures ?? given.architectures ?? []
  const rules = (syscalls ?? []).filter(({ includes, excludes }) => {
    return !isExcluded(excludes ?? {}, go, place) && isIncluded(includes ?? {}, go, place)
  })
  return {
    defaultAction,
    ...(defaultErrnoRet !== undefined && { defaultErrnoRet }),
    ...(all.length > 0 && { architectures: all }),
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
    const reason = cause instanceof z.ZodError ? z.prettifyError(cause) : errorText(cause)
    throw new SwarmError('INVALID_ARGUMENT', `seccomp profile: ${reason}`, { cause })
  }
}

type Condition = z.output<typeof condition>

function isExcluded(
  { arches = [], caps = [], minKernel }: Condition,
  architecture: string,
  place: SeccompPlace,
): boolean {
  return (
    arches.includes(architecture) ||
    caps.some((name) => place.capabilities.includes(name)) ||
    (minKernel !== undefined && isKernel(minKernel, place))
  )
}

function isIncluded(
  { arches = [], caps = [], minKernel }: Condition,
  architecture: string,
  place: SeccompPlace,
): boolean {
  return (
    (arches.length === 0 || arches.includes(architecture)) &&
    caps.every((name) => place.capabilities.includes(name)) &&
    (minKernel === undefined || isKernel(minKernel, place))
  )
}

/** Whether the kernel is that version or a newer one. */
function isKernel(minimum: string, { kernel = release() }: SeccompPlace): boolean {
  const [major = 0, minor = 0] = kernel.split('.').map((part) => parseInt(part, 10))
  const [leastMajor = 0, leastMinor = 0] = minimum.split('.').map(Number)
  return major > leastMajor || (major === leastMajor && minor >= leastMinor)
}

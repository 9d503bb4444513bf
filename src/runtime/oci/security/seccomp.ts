/**
 * Turns `seccomp-profile.ts` into the OCI form for one architecture and one set of capabilities.
 */
import {
  ADDRESS_FAMILY_ALG,
  ADDRESS_FAMILY_VSOCK,
  CLONE_NAMESPACE_FLAGS,
  PERSONALITIES,
  SYSCALL_GROUPS,
  type SyscallGroup,
} from './seccomp-profile.ts'

const EPERM = 1
const ENOSYS = 38

/** One rule in the OCI runtime specification's form. */
export interface SeccompRule {
  readonly names: readonly string[]
  readonly action: string
  readonly errnoRet?: number
  readonly args?: readonly {
    readonly index: number
    readonly value: number
    readonly valueTwo?: number
    readonly op: string
  }[]
}

/** `linux.seccomp` of the OCI runtime specification. */
export interface SeccompFilter {
  readonly defaultAction: string
  readonly defaultErrnoRet?: number
  /** Defaults to the native architecture only. */
  readonly architectures?: readonly string[]
  readonly syscalls: readonly SeccompRule[]
}

/**
 * The seccomp architectures to allow for each `process.arch`: the native architecture, and its
 * 32-bit counterpart if the kernel also runs those programs.
 */
const ARCHITECTURES: Readonly<Record<string, readonly string[]>> = {
  x64: ['SCMP_ARCH_X86_64', 'SCMP_ARCH_X86'],
  ia32: ['SCMP_ARCH_X86'],
  arm64: ['SCMP_ARCH_AARCH64', 'SCMP_ARCH_ARM'],
  arm: ['SCMP_ARCH_ARM'],
  riscv64: ['SCMP_ARCH_RISCV64'],
  s390x: ['SCMP_ARCH_S390X'],
  ppc64: ['SCMP_ARCH_PPC64LE'],
}

export function seccompFilter(
  capabilities: readonly string[],
  architecture: string,
): SeccompFilter {
  const architectures = ARCHITECTURES[architecture]
  const granted = new Set(capabilities)
  const names = new Set<string>()
  for (const group of SYSCALL_GROUPS) {
    if (applies(group, granted, architecture)) {
      for (const name of group.names.split(/\s+/)) names.add(name)
    }
  }
  return {
    defaultAction: 'SCMP_ACT_ERRNO',
    defaultErrnoRet: EPERM,
    ...(architectures === undefined ? {} : { architectures }),
    syscalls: [
      { names: [...names].toSorted(), action: 'SCMP_ACT_ALLOW' },
      ...argumentRules(),
      ...(granted.has('CAP_SYS_ADMIN') ? [] : cloneRules(architecture)),
    ],
  }
}

function applies(group: SyscallGroup, granted: ReadonlySet<string>, architecture: string): boolean {
  if (group.architectures !== undefined && !group.architectures.includes(architecture)) {
    return false
  }
  return group.capabilities === undefined || group.capabilities.some((name) => granted.has(name))
}

function argumentRules(): SeccompRule[] {
  return [
    ...PERSONALITIES.map((value) => ({
      names: ['personality'],
      action: 'SCMP_ACT_ALLOW',
      args: [{ index: 0, value, op: 'SCMP_CMP_EQ' }],
    })),
    ...socketRules(),
  ]
}

/**
 * Allows every address family except AF_ALG and AF_VSOCK. This takes three rules, because a rule
 * cannot compare the same argument twice.
 */
function socketRules(): SeccompRule[] {
  const familyInBetween = ADDRESS_FAMILY_ALG + 1
  const families = [
    { value: ADDRESS_FAMILY_ALG, op: 'SCMP_CMP_LT' },
    { value: familyInBetween, op: 'SCMP_CMP_EQ' },
    { value: ADDRESS_FAMILY_VSOCK, op: 'SCMP_CMP_GT' },
  ]
  return families.map((family) => ({
    names: ['socket'],
    action: 'SCMP_ACT_ALLOW',
    args: [{ index: 0, ...family }],
  }))
}

/**
 * Allows clone(2) without new namespaces. seccomp cannot read the flags of clone3(2), which are
 * passed in memory, so that call returns ENOSYS and libc falls back to clone(2).
 */
function cloneRules(architecture: string): SeccompRule[] {
  const flagsIndex = architecture === 's390x' ? 1 : 0
  return [
    {
      names: ['clone'],
      action: 'SCMP_ACT_ALLOW',
      args: [
        { index: flagsIndex, value: CLONE_NAMESPACE_FLAGS, valueTwo: 0, op: 'SCMP_CMP_MASKED_EQ' },
      ],
    },
    { names: ['clone3'], action: 'SCMP_ACT_ERRNO', errnoRet: ENOSYS },
  ]
}

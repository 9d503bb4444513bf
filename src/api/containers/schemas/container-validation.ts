/** Rejects container options that Skein does not support, each with a reason. */
import { invalidArgument, SwarmError } from '../../../base/errors.ts'
import { assertValidHealthcheck } from '../../../control/commands/healthcheck.ts'
import type { ContainerRestartPolicy } from '../../../runtime/standalone-container.ts'
import { mergePrivileges, parseSecurityOption } from '../../../store/specs/security-options.ts'
import type { Privileges } from '../../../store/specs/security-options.ts'
import type { ContainerBody, HostConfig } from './container-body.ts'
import { isEmpty } from '../../../base/json.ts'

/** `HostConfig` fields that must be absent, empty or 0, with the error message for each. */
const UNSUPPORTED_FIELDS: Readonly<Partial<Record<keyof HostConfig, string>>> = {
  Cgroup: 'joining the cgroup of another container is not supported',
  CpuRealtimePeriod: 'realtime scheduling is not supported; use --cpus or --cpu-shares',
  CpuRealtimeRuntime: 'realtime scheduling is not supported; use --cpus or --cpu-shares',
  KernelMemory:
    'kernel memory limits are not supported, as current kernels lack them; use --memory',
  KernelMemoryTCP:
    'kernel memory limits are not supported, as current kernels lack them; use --memory',
  StorageOpt: 'storage quotas for containers are not supported',
}

/** Fields for which only some values are supported. */
const SUPPORTED_VALUES: readonly (readonly [keyof HostConfig, RegExp])[] = [
  ['CgroupnsMode', /^(?:private|host)?$/],
  ['IpcMode', /^(?:private|shareable|none|host|container:.+)?$/],
  ['Isolation', /^(?:default)?$/],
  ['PidMode', /^(?:host|container:.+)?$/],
  ['UTSMode', /^(?:host)?$/],
  ['UsernsMode', /^(?:host|remap)?$/],
  ['VolumeDriver', /^(?:local)?$/],
]

/** @throws INVALID_ARGUMENT, UNIMPLEMENTED */
export function assertSupported(body: ContainerBody, host: HostConfig): void {
  for (const [name, reason] of Object.entries(UNSUPPORTED_FIELDS)) {
    if (!isEmpty(host[name])) throw new SwarmError('UNIMPLEMENTED', `${name}: ${reason}`)
  }
  for (const [name, allowed] of SUPPORTED_VALUES) {
    const value = host[name]
    if (typeof value === 'string' && !allowed.test(value)) {
      throw invalidArgument(`${name}: "${value}" is not supported`)
    }
  }
  for (const entry of host.ExtraHosts ?? []) {
    if (/^[^:=]+[:=].+$/.test(entry)) continue
    throw invalidArgument(`bad format for add-host: ${JSON.stringify(entry)}`)
  }
  assertValidHealthcheck(body.Healthcheck)
}

/** A component of a cgroup path. */
const CGROUP_NAME = /^(?!\.\.?$)[\w.:@+-]{1,255}$/
/** A slice's name, in which single dashes separate the levels (systemd.slice(5)). */
const SLICE_NAME = /^[\w.:]+(?:-[\w.:]+)*\.slice$/
const CGROUP_PARENT_LENGTH_MAX = 1024

/** Parses `--cgroup-parent`. @throws INVALID_ARGUMENT */
export function parseCgroupParent({ CgroupParent: parent = '' }: HostConfig): string | undefined {
  if (parent === '') return undefined
  const isValid =
    parent.length <= CGROUP_PARENT_LENGTH_MAX &&
    parent.split('/').every((name) => name === '' || CGROUP_NAME.test(name)) &&
    (parent.includes('/') || !parent.endsWith('.slice') || SLICE_NAME.test(parent))
  if (isValid) return parent
  const expected = 'use a path such as /jobs/nightly, or a systemd slice such as jobs.slice'
  const message = `CgroupParent: ${JSON.stringify(parent)} is not a valid cgroup: ${expected}`
  throw invalidArgument(message)
}

/** @throws INVALID_ARGUMENT with Docker's message */
export function parseRestartPolicy({
  RestartPolicy: policy,
  AutoRemove: isAutoRemove,
}: HostConfig): ContainerRestartPolicy {
  const { Name: name = '', MaximumRetryCount: attemptsMax = 0 } = policy ?? {}
  const isKnown = ['', 'no', 'always', 'unless-stopped', 'on-failure'].includes(name)
  if (!isKnown) throw invalidArgument(`invalid restart policy '${name}'`)
  if (attemptsMax < 0 || (attemptsMax > 0 && name !== 'on-failure')) {
    const rule = 'maximum retry count can only be used with restart policy on-failure'
    throw invalidArgument(`invalid restart policy: ${rule}`)
  }
  if (isAutoRemove === true && name !== '' && name !== 'no') {
    throw invalidArgument(`can't create 'AutoRemove' container with restart policy`)
  }
  return { name: (name || 'no') as ContainerRestartPolicy['name'], attemptsMax }
}

/** Parses `--security-opt`. @throws INVALID_ARGUMENT */
export function parseSecurityOptions({
  SecurityOpt: options = [],
}: HostConfig): Privileges | undefined {
  const parsed = options.map((option) => {
    const privileges = parseSecurityOption(option)
    if (privileges !== undefined) return privileges
    throw invalidArgument(`invalid --security-opt: ${JSON.stringify(option)}`)
  })
  return options.length === 0 ? undefined : mergePrivileges(parsed)
}

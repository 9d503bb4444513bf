/** What a client may ask of a container and Skein does not do, each with the reason. */
import { SwarmError } from '../../../base/errors.ts'
import { assertHealthcheck } from '../../../control/commands/healthcheck.ts'
import type { ContainerRestartPolicy } from '../../../runtime/standalone-container.ts'
import type { ContainerSpec } from '../../../store/specs/spec.ts'
import type { ContainerBody, HostConfig } from './container-body.ts'

/** Members of the host's part that must be absent, empty or 0, and what to do instead. */
const REFUSED: Readonly<Partial<Record<keyof HostConfig, string>>> = {
  BlkioDeviceReadBps: 'limits of single disks are not supported; use --blkio-weight',
  BlkioDeviceReadIOps: 'limits of single disks are not supported; use --blkio-weight',
  BlkioDeviceWriteBps: 'limits of single disks are not supported; use --blkio-weight',
  BlkioDeviceWriteIOps: 'limits of single disks are not supported; use --blkio-weight',
  BlkioWeightDevice: 'limits of single disks are not supported; use --blkio-weight',
  Cgroup: 'joining the cgroup of another container is not supported',
  CgroupParent: 'Skein chooses the parents of cgroups',
  CpuRealtimePeriod: 'realtime scheduling is not supported; use --cpus or --cpu-shares',
  CpuRealtimeRuntime: 'realtime scheduling is not supported; use --cpus or --cpu-shares',
  DeviceRequests: 'device drivers (--gpus) are not supported; name the devices with --device',
  KernelMemory: 'limits of kernel memory are not supported, as by current kernels; use --memory',
  KernelMemoryTCP: 'limits of kernel memory are not supported, as by current kernels; use --memory',
  Links: 'links are not supported; put both containers on one network, where names are known',
  OomKillDisable: 'containers without a memory limit of last resort are not supported',
  StorageOpt: 'quotas of a container’s files are not supported',
}

/** Members with words of which some are supported. */
const WORDS: readonly (readonly [keyof HostConfig, RegExp])[] = [
  ['CgroupnsMode', /^(?:private|host)?$/],
  ['IpcMode', /^(?:private|shareable|none|host|container:.+)?$/],
  ['Isolation', /^(?:default)?$/],
  ['PidMode', /^(?:host|container:.+)?$/],
  ['Runtime', /^(?:runc|crun|io\.containerd\.runc\.v2)?$/],
  ['UTSMode', /^(?:host)?$/],
  ['UsernsMode', /^(?:host)?$/],
  ['VolumeDriver', /^(?:local)?$/],
]

/** @throws INVALID_ARGUMENT, UNIMPLEMENTED */
export function assertSupported(body: ContainerBody, host: HostConfig): void {
  for (const [name, reason] of Object.entries(REFUSED)) {
    if (!isEmpty(host[name])) throw new SwarmError('UNIMPLEMENTED', `${name}: ${reason}`)
  }
  for (const [name, known] of WORDS) {
    const value = host[name]
    if (typeof value === 'string' && !known.test(value)) {
      throw new SwarmError('INVALID_ARGUMENT', `${name}: "${value}" is not supported`)
    }
  }
  if ((body.MacAddress ?? '') !== '') {
    throw new SwarmError('UNIMPLEMENTED', 'MacAddress: Skein chooses the addresses of devices')
  }
  for (const entry of host.ExtraHosts ?? []) {
    if (/^[^:=]+[:=].+$/.test(entry)) continue
    throw new SwarmError('INVALID_ARGUMENT', `bad format for add-host: ${JSON.stringify(entry)}`)
  }
  assertHealthcheck(body.Healthcheck)
}

/** Whether a member says nothing. */
export function isEmpty(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return !value
  return Object.keys(value).length === 0
}

/** @throws INVALID_ARGUMENT in Docker's words */
export function restartWish({
  RestartPolicy: policy,
  AutoRemove: isBrief,
}: HostConfig): ContainerRestartPolicy {
  const { Name: name = '', MaximumRetryCount: attemptsMax = 0 } = policy ?? {}
  const isKnown = ['', 'no', 'always', 'unless-stopped', 'on-failure'].includes(name)
  if (!isKnown) throw new SwarmError('INVALID_ARGUMENT', `invalid restart policy '${name}'`)
  if (attemptsMax < 0 || (attemptsMax > 0 && name !== 'on-failure')) {
    const rule = 'maximum retry count can only be used with restart policy on-failure'
    throw new SwarmError('INVALID_ARGUMENT', `invalid restart policy: ${rule}`)
  }
  if (isBrief === true && name !== '' && name !== 'no') {
    const message = `can't create 'AutoRemove' container with restart policy`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  return { name: (name || 'no') as ContainerRestartPolicy['name'], attemptsMax }
}

type Privileges = NonNullable<ContainerSpec['Privileges']>

/** `--security-opt`. @throws INVALID_ARGUMENT */
export function privilegesOf({ SecurityOpt: options = [] }: HostConfig): Privileges | undefined {
  const privileges = Object.assign({}, ...options.map(privilegeOf)) as Privileges
  return options.length === 0 ? undefined : privileges
}

function privilegeOf(option: string): Privileges {
  const [, key = option, value = ''] = /^([a-z-]+)[=:]([\s\S]*)$/.exec(option) ?? []
  if (key === 'no-new-privileges') return { NoNewPrivileges: value !== 'false' }
  if (key === 'apparmor' && value === 'unconfined') return { AppArmor: { Mode: 'disabled' } }
  if (key === 'label' && value === 'disable') return { SELinuxContext: { Disable: true } }
  const [, kind, name = ''] = /^(user|role|type|level):(.+)$/.exec(value) ?? []
  if (key === 'label' && kind !== undefined) {
    const member = kind.replace(/^./, (first) => first.toUpperCase())
    return { SELinuxContext: { [member]: name } }
  }
  if (key === 'seccomp') return { Seccomp: seccompOf(value) }
  throw new SwarmError('INVALID_ARGUMENT', `invalid --security-opt: ${JSON.stringify(option)}`)
}

/** `value`: a word, or the profile itself, which clients read from a file. */
function seccompOf(value: string): NonNullable<Privileges['Seccomp']> {
  if (value === 'unconfined') return { Mode: 'unconfined' }
  if (value === 'builtin') return { Mode: 'default' }
  return { Mode: 'custom', Profile: Buffer.from(value).toString('base64') }
}

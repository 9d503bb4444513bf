/** Adapts a container's configuration to gVisor, and reads the options that runsc was given. */
import { statSync } from 'node:fs'
import { lstat } from 'node:fs/promises'
import { join } from 'node:path'
import { ignoreErrno } from '../../base/errors.ts'
import { signalNumber } from '../../formats/signals.ts'
import { isOnHostNetwork } from '../../store/tables/tasks.ts'
import type { TaskPlan } from '../executor.ts'
import type { OciRuntime } from '../oci/runtime.ts'
import type { OciSpec } from '../oci/spec.ts'
import { sortMounts, type OciMount } from '../shared/mounts.ts'
import { isSharedBind } from '../shared/propagation.ts'
import { assertSupported, hostKernelRequests, type Requests } from './unsupported.ts'

const STANDARD_SIGNAL_MAX = 31

/** Whether this is one of the signals that `runsc kill` rejects. */
export function isRealTime(signal: number): boolean {
  return signal > STANDARD_SIGNAL_MAX
}

/** Returns the last value of an option, as `-name=value`, `--name value` or `--name` (`true`). */
export function optionValue(
  { args = [] }: Pick<OciRuntime, 'args'>,
  name: string,
): string | undefined {
  const pattern = new RegExp(`(?:^| )--?${name}(?:[= ](?!-)(\\S+))?(?= |$)`, 'g')
  const match = [...args.join(' ').matchAll(pattern)].at(-1)
  return match && (match[1] ?? 'true')
}

/** @throws INVALID_ARGUMENT if gVisor would ignore part of the plan */
export async function adaptSpec(
  runtime: OciRuntime,
  spec: OciSpec,
  plan: TaskPlan,
): Promise<OciSpec> {
  const mounts = spec.mounts
  assertSupported({
    ...hostKernelRequests(plan),
    ...impossibleRequests(plan),
    ...confinementRequests(plan, spec),
    ...disabledRequests(runtime, mounts, plan),
  })
  // The host's security modules and seccomp filter never see the program's system calls.
  return {
    ...spec,
    process: { ...spec.process, apparmorProfile: undefined, selinuxLabel: undefined },
    mounts: sortMounts([
      ...mounts.map(withoutRecursiveOption),
      ...(await temporaryMount(mounts, plan)),
    ]),
    linux: { ...spec.linux, seccomp: undefined, mountLabel: undefined, sysctl: undefined },
  }
}

function impossibleRequests({ task, image }: TaskPlan): Requests {
  const { Sysctls = {}, Mounts = [], StopSignal } = task.spec.ContainerSpec
  const stopSignal = StopSignal || image.config.stopSignal
  return {
    'a real-time stop signal': stopSignal !== undefined && isRealTime(signalNumber(stopSignal)),
    sysctls: Object.keys(Sysctls).length > 0,
    'shared bind mounts': Mounts.some(isSharedBind),
  }
}

function confinementRequests({ task, local = {} }: TaskPlan, spec: OciSpec): Requests {
  const { SELinuxContext: selinux = {}, Seccomp: seccomp } =
    task.spec.ContainerSpec.Privileges ?? {}
  const { maskedPaths = [], readonlyPaths = [] } = local
  return {
    'custom seccomp profiles': seccomp?.Mode?.toLowerCase() === 'custom',
    // On a host without SELinux, no runtime applies a label.
    'SELinux labels':
      spec.process['selinuxLabel'] !== undefined &&
      [selinux.User, selinux.Role, selinux.Type, selinux.Level].some(Boolean),
    'masked or read-only paths': maskedPaths.length + readonlyPaths.length > 0,
  }
}

/** Returns the requests that runsc would honour if it had other options. */
function disabledRequests(
  runtime: OciRuntime,
  mounts: readonly OciMount[],
  plan: TaskPlan,
): Requests {
  const { CapabilityAdd = [] } = plan.task.spec.ContainerSpec
  const isOneOf = (name: string, ...values: readonly string[]): boolean =>
    values.includes(optionValue(runtime, name) ?? '')
  return {
    'the host network (without "runsc --network=host")':
      isOnHostNetwork(plan.task) && !isOneOf('network', 'host'),
    'networks (with "runsc --network=none")':
      plan.networking !== undefined && isOneOf('network', 'none'),
    'the capability NET_RAW (without "runsc --net-raw")':
      CapabilityAdd.some((name) => /^(?:CAP_)?NET_RAW$/i.test(name)) && !isOneOf('net-raw', 'true'),
    'mounting a Unix socket (without "runsc --host-uds=open")':
      !isOneOf('host-uds', 'open', 'all') && mounts.some(isSocket),
  }
}

function isSocket({ type, source }: OciMount): boolean {
  return type === 'bind' && statSync(source, { throwIfNoEntry: false })?.isSocket() === true
}

/** runsc rejects `rro`. It shows a whole tree as one mount, so `ro` already covers all of it. */
function withoutRecursiveOption(mount: OciMount): OciMount {
  return { ...mount, options: mount.options.map((option) => (option === 'rro' ? 'ro' : option)) }
}

/**
 * gVisor covers an empty /tmp with a file system in memory, whose files `cp` and `commit` would
 * miss and a restart would lose. It does not if /tmp is a mount, so mount the directory on itself.
 */
async function temporaryMount(
  mounts: readonly OciMount[],
  { directory, task }: TaskPlan,
): Promise<OciMount[]> {
  if (mounts.some(({ destination }) => /^\/tmp\/?$/.test(destination))) return []
  const source = join(directory, 'rootfs', 'tmp')
  // A symbolic link in the image would be resolved on the host.
  if ((await lstat(source).catch(ignoreErrno('ENOENT')))?.isDirectory() !== true) return []
  const access = task.spec.ContainerSpec.ReadOnly === true ? 'ro' : 'rw'
  return [{ destination: '/tmp', type: 'bind', source, options: ['bind', 'rprivate', access] }]
}

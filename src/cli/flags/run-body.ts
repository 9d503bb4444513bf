/**
 * Builds the body of `POST /containers/create` from the flags of `skein run`, in the same shape
 * that the Docker CLI sends. Values that the daemon parses, such as `--volume`, are passed on.
 */
import { resolve } from 'node:path'
import type { ContainerBody, HostConfig } from '../../api/containers/schemas/container-body.ts'
import { withoutUndefined } from '../../base/without-undefined.ts'
import { readSource } from '../../compose/source-text.ts'
import { readEnvFile } from '../../compose/local-files.ts'
import { DEVICE_FORM, isCdiName, parseDevice } from '../../store/specs/device-options.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, invalidFlag } from '../parser/command.ts'
import { parseGpus } from './gpu-flag.ts'
import { applyLogDriverFlags, parseOomScore } from './container-flags.ts'
import { parseHealthcheckFlags } from './healthcheck.ts'
import { parseInteger, parseRunLimits } from './limit-flags.ts'
import { parseMount } from './mount.ts'
import { parseNetworkFlags } from './run-network.ts'
import { parsePairs, resolveEnvEntry, type Environment } from './service-parts.ts'

const STREAMS = ['stdin', 'stdout', 'stderr']

/** `HostConfig` fields that hold the value of a flag unchanged. */
const TEXT_FIELDS = {
  CgroupParent: 'cgroup-parent',
  CgroupnsMode: 'cgroupns',
  CpusetCpus: 'cpuset-cpus',
  CpusetMems: 'cpuset-mems',
  IpcMode: 'ipc',
  PidMode: 'pid',
  UTSMode: 'uts',
  Runtime: 'runtime',
  UsernsMode: 'userns',
} as const

/** `HostConfig` fields that hold all values of a flag unchanged. */
const LIST_FIELDS = {
  CapAdd: 'cap-add',
  CapDrop: 'cap-drop',
  DeviceCgroupRules: 'device-cgroup-rule',
  Dns: 'dns',
  DnsOptions: 'dns-option',
  DnsSearch: 'dns-search',
  ExtraHosts: 'add-host',
  GroupAdd: 'group-add',
  VolumesFrom: 'volumes-from',
} as const

export type RunBody = ContainerBody & { readonly Image: string; readonly HostConfig: HostConfig }

/** @throws CommandError, or INVALID_ARGUMENT if a file that a flag names cannot be read */
export function buildRunBody(args: Arguments, environment: Environment): RunBody {
  const [image = '', ...command] = args.positionals
  const entrypoint = args.text('entrypoint')
  const network = parseNetworkFlags(args)
  const anonymousVolumes = args.list('volume').filter((text) => !text.includes(':'))
  return {
    Image: image,
    ...parseStreams(args),
    Env: parseEnv(args, environment),
    Labels: parsePairs([...readEntries(args, 'label-file'), ...args.list('label')]),
    Volumes: Object.fromEntries(anonymousVolumes.map((path) => [path, {}])),
    ...withoutUndefined({
      Cmd: command.length === 0 ? undefined : command,
      // Unlike the entrypoint of a service, this is a single word.
      Entrypoint: entrypoint === undefined ? undefined : [entrypoint],
      Hostname: args.text('hostname'),
      Domainname: args.text('domainname'),
      User: args.text('user'),
      WorkingDir: args.text('workdir'),
      StopSignal: args.text('stop-signal'),
      StopTimeout: parseInteger(args, 'stop-timeout'),
    }),
    ...(parseHealthcheckFlags(args) as Pick<ContainerBody, 'Healthcheck'>),
    ...network.config,
    HostConfig: { ...buildHostConfig(args), ...network.host },
  }
}

function parseStreams(args: Arguments): ContainerBody {
  const isDetached = args.flag('detach')
  if (isDetached && args.has('attach')) {
    throw new CommandError('conflicting options: cannot specify both --attach and --detach')
  }
  const named = args.list('attach').map((name) => name.toLowerCase())
  const unknown = named.find((name) => !STREAMS.includes(name))
  if (unknown !== undefined) throw invalidFlag('attach', unknown, 'must be STDIN, STDOUT or STDERR')
  const attached = named.length > 0 || isDetached ? named : ['stdout', 'stderr']
  const isInteractive = args.flag('interactive')
  const hasInput = attached.includes('stdin') || (isInteractive && !isDetached)
  return {
    AttachStdin: hasInput,
    AttachStdout: attached.includes('stdout'),
    AttachStderr: attached.includes('stderr'),
    OpenStdin: isInteractive,
    StdinOnce: isInteractive && hasInput,
    Tty: args.flag('tty'),
  }
}

/** A later definition of a variable overrides an earlier one, and `--env` overrides the files. */
function parseEnv(args: Arguments, environment: Environment): string[] {
  const nameless = args.list('env').find((text) => /^(?:=|$)/.test(text))
  if (nameless !== undefined) throw invalidFlag('env', nameless, 'the variable has no name')
  const entries = [...readEntries(args, 'env-file'), ...args.list('env')].flatMap((text) =>
    resolveEnvEntry(text, environment),
  )
  return [...new Map(entries.map((entry) => [entry.split('=', 1)[0], entry])).values()]
}

/** Returns the `NAME=value` and `NAME` lines of the files. As in Docker, quotes are kept. */
function readEntries(args: Arguments, flag: string): string[] {
  return args
    .list(flag)
    .flatMap((path) => Object.entries(readEnvFile(path)))
    .map(([name, value]) => (value === null ? name : `${name}=${value}`))
}

function buildHostConfig(args: Arguments): HostConfig {
  const { LogDriver: log } = applyLogDriverFlags(args, undefined)
  const singleValues = Object.entries(TEXT_FIELDS).map(
    ([field, flag]) => [field, args.text(flag)] as const,
  )
  const lists = Object.entries(LIST_FIELDS).filter(([, flag]) => args.has(flag))
  return {
    ...withoutUndefined(Object.fromEntries(singleValues)),
    ...Object.fromEntries(lists.map(([field, flag]) => [field, args.list(flag)])),
    ...parseRunLimits(args),
    ...parseStorage(args),
    ...withoutUndefined({
      Init: args.has('init') ? args.flag('init') : undefined,
      OomScoreAdj: parseOomScore(args.text('oom-score-adj')),
      LogConfig: log && { Type: log.Name ?? '', Config: log.Options ?? {} },
    }),
    AutoRemove: args.flag('rm'),
    RestartPolicy: parseRestart(args),
    Privileged: args.flag('privileged'),
    ReadonlyRootfs: args.flag('read-only'),
    ...parseDevices(args),
    SecurityOpt: args.list('security-opt').map(inlineSeccompProfile),
    Sysctls: parsePairs(args.list('sysctl')),
    Annotations: parsePairs(args.list('annotation')),
  }
}

function parseStorage(args: Arguments): HostConfig {
  const binds = args.list('volume').filter((text) => text.includes(':'))
  const tmpfs = args.list('tmpfs').map((text) => {
    const [path = '', ...options] = text.split(':')
    return [path, options.join(':')] as const
  })
  return {
    // A source that starts with `.` or `..` is a path. Any other relative source is a volume name.
    Binds: binds.map((text) => text.replace(/^\.\.?(?:\/[^:]*)?(?=:)/, (path) => resolve(path))),
    Mounts: args.list('mount').map(parseMount) as NonNullable<HostConfig['Mounts']>,
    Tmpfs: Object.fromEntries(tmpfs),
  }
}

function parseRestart(args: Arguments): NonNullable<HostConfig['RestartPolicy']> {
  const text = args.text('restart') || 'no'
  if (!/^(?:no|always|unless-stopped|on-failure(?::\d{1,9})?)$/.test(text)) {
    throw invalidFlag('restart', text, 'must be no, on-failure[:COUNT], always or unless-stopped')
  }
  if (text !== 'no' && args.flag('rm')) {
    throw new CommandError('conflicting options: cannot specify both --restart and --rm')
  }
  const [Name = '', count = '0'] = text.split(':')
  return { Name, MaximumRetryCount: Number(count) }
}

function parseDevices(args: Arguments): HostConfig {
  const devices = args.list('device')
  const DeviceIDs = [...devices.filter(isCdiName), ...args.list('gpus').flatMap(parseGpus)]
  return {
    Devices: devices.filter((text) => !isCdiName(text)).map(parseDeviceFlag),
    ...(DeviceIDs.length > 0 && { DeviceRequests: [{ Driver: 'cdi', DeviceIDs }] }),
  }
}

function parseDeviceFlag(text: string): NonNullable<HostConfig['Devices']>[number] {
  const device = parseDevice(text)
  if (device === undefined) throw invalidFlag('device', text, `must have the form ${DEVICE_FORM}`)
  const { source, target, access } = device
  return { PathOnHost: source, PathInContainer: target, CgroupPermissions: access }
}

/** Replaces the path in `seccomp=FILE` with the profile, because the daemon may be remote. */
function inlineSeccompProfile(option: string): string {
  const path = /^seccomp[=:](.+)$/.exec(option)?.[1]
  if (path === undefined || path === 'unconfined' || path === 'builtin') return option
  const profile = readSource(path)
  try {
    return `seccomp=${JSON.stringify(JSON.parse(profile))}`
  } catch (error) {
    throw invalidFlag('security-opt', option, `the profile is not valid JSON: ${String(error)}`)
  }
}

/** Converts the options of a build to the command line of `buildah build`. */
import { join } from 'node:path'
import { clampLimits, readHostLimits, type HostLimits } from '../../../runtime/oci/host-limits.ts'
import type { BuildOptions, RunSettings } from '../interfaces.ts'
import { buildCgroup } from './cgroup.ts'

export interface BuildFiles {
  /** The builder's directory. */
  readonly directory: string
  readonly context: string
  readonly generated: string
  readonly dockerfile: string
  /** Receives the ID of the image. */
  readonly imageId: string
}

export function buildArguments(
  { usesCache, run }: BuildOptions,
  unusedArgs: readonly string[],
  files: BuildFiles,
  securityOptions: readonly string[],
): string[] {
  return [
    'build',
    '--layers',
    '--force-rm',
    '--pull=never',
    '--http-proxy=false',
    '--isolation=oci',
    '--identity-label=false',
    '--format=docker',
    // The client has already filtered the context.
    '--ignorefile=/dev/null',
    `--build-context=context=${files.context}`,
    `--build-context=generated=${files.generated}`,
    `--runtime=${join(files.directory, 'run', 'state', 'runtime.sh')}`,
    `--runtime-flag=root=${join(files.directory, 'run', 'state', 'runtime')}`,
    `--cgroup-parent=${buildCgroup(files.directory)}`,
    ...(usesCache ? [] : ['--no-cache']),
    // Buildah warns about these.
    ...unusedArgs.map((name) => `--build-arg=${name}=`),
    ...runArguments(run),
    ...securityOptions.map((option) => `--security-opt=${option}`),
    `--file=${files.dockerfile}`,
    `--iidfile=${files.imageId}`,
    files.context,
  ]
}

function runArguments(run: RunSettings): string[] {
  const limits = {
    memory: run.memoryBytes,
    'memory-swap': run.memorySwapBytes,
    'shm-size': run.sharedMemoryBytes,
    'cpu-shares': run.cpuShares,
    'cpu-period': run.cpuPeriodMicroseconds,
    'cpu-quota': run.cpuQuotaMicroseconds,
    'cpuset-cpus': run.cpusetCpus,
    'cpuset-mems': run.cpusetMems,
  }
  return [
    `--network=${run.network}`,
    ...run.extraHosts.map((host) => `--add-host=${host}`),
    ...ulimitArguments(run.ulimits, readHostLimits()),
    ...Object.entries(limits)
      .filter(([, value]) => value !== 0 && value !== '')
      .map(([name, value]) => `--${name}=${value}`),
  ]
}

/**
 * Gives RUN steps the resource limits that a container would get. Newer releases of Buildah raise
 * `nofile` and `nproc` unless both are set, and fail on a host where root may not do that.
 */
export function ulimitArguments(ulimits: RunSettings['ulimits'], host: HostLimits): string[] {
  const processes = limitValue(host.hard.get('RLIMIT_NPROC') ?? Infinity)
  const inherited = { Name: 'nproc', Soft: processes, Hard: processes }
  return clampLimits([inherited, ...ulimits], host).map(({ type, soft, hard }) => {
    const name = type.replace('RLIMIT_', '').toLowerCase()
    return `--ulimit=${name}=${limitValue(soft)}:${limitValue(hard)}`
  })
}

/** Docker and Buildah write "unlimited" as -1. */
function limitValue(limit: number): number {
  return Number.isSafeInteger(limit) ? limit : -1
}

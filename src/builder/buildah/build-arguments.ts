/** Converts the options of a build to the command line of `buildah build`. */
import { join } from 'node:path'
import { findTool } from '../../host/find-tool.ts'
import type { Variables } from '../dockerfile/variables.ts'
import type { BuildOptions, RunSettings } from '../../api/build/ports.ts'
import { buildCgroup } from './cgroup.ts'

export interface BuildFiles {
  /** The builder's directory. */
  readonly directory: string
  readonly context: string
  readonly dockerfile: string
  /** Receives the ID of the image. */
  readonly imageId: string
}

export function buildArguments(
  { usesCache, run }: BuildOptions,
  args: Variables,
  files: BuildFiles,
): string[] {
  // runc comes first because it works with every cgroup layout.
  const runtime = findTool('runc') ?? findTool('crun')
  return [
    'build',
    '--layers',
    '--force-rm',
    '--pull=never',
    '--http-proxy=false',
    '--isolation=oci',
    '--identity-label=false',
    // Unlike the OCI format, Docker's keeps HEALTHCHECK, SHELL and ONBUILD.
    '--format=docker',
    // The client has already filtered the context.
    '--ignorefile=/dev/null',
    ...(runtime === undefined ? [] : [`--runtime=${runtime}`]),
    `--runtime-flag=root=${join(files.directory, 'run', 'state', 'runtime')}`,
    `--cgroup-parent=${buildCgroup(files.directory)}`,
    ...(usesCache ? [] : ['--no-cache']),
    ...[...args].map(([name, value]) => `--build-arg=${name}=${value}`),
    ...runArguments(run),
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
    ...run.ulimits.map((ulimit) => `--ulimit=${ulimit}`),
    ...Object.entries(limits)
      .filter(([, value]) => value !== 0 && value !== '')
      .map(([name, value]) => `--${name}=${value}`),
  ]
}

/** Builds the response of `GET /version`. Source: `npm run compare`, 000. */
import { release } from 'node:os'
import type { NodeDescription } from '../../store/tables/nodes.ts'
import { API_VERSION_MAX, API_VERSION_MIN, DOCKER_VERSION } from '../../http/version.ts'

/** The fields of `GET /version` that the CLI reads. */
export interface VersionJson {
  readonly Version: string
  /** Missing in release 0.1.0, which reports its version in `Version`. */
  readonly SkeinVersion?: string
  readonly Platform: { readonly Name: string }
  readonly Components: readonly {
    readonly Name: string
    readonly Version: string
    readonly Details: Readonly<Record<string, string>>
  }[]
}

/** Returns Go's name for an architecture, which images and `docker version` use. */
export function goArchitecture(architecture: string): string {
  switch (architecture) {
    case 'x86_64':
      return 'amd64'
    case 'aarch64':
      return 'arm64'
    case 'i686':
      return '386'
    case 'armv7l':
    case 'armv6l':
      return 'arm'
    default:
      return architecture
  }
}

/**
 * Builds the version response. Skein has no build step and is not written in Go, so the build
 * fields are empty and `GoVersion` shows the Node.js version.
 */
export function versionJson(description: NodeDescription): VersionJson {
  const common = {
    ApiVersion: API_VERSION_MAX,
    MinAPIVersion: API_VERSION_MIN,
    GitCommit: '',
    GoVersion: `node ${process.version}`,
    Os: description.platform.os,
    Arch: goArchitecture(description.platform.architecture),
    KernelVersion: release(),
    BuildTime: '',
  }
  return {
    Platform: { Name: 'Skein' },
    Components: [
      {
        Name: 'Engine',
        Version: DOCKER_VERSION,
        Details: { ...common, Experimental: 'false' },
      },
      { Name: 'skein', Version: description.engineVersion, Details: {} },
      {
        Name: 'executor',
        Version: description.executor.name,
        Details: { Isolation: description.executor.isolation, Reason: description.executor.reason },
      },
      {
        Name: 'balancer',
        Version: description.balancer.name,
        Details: { Reason: description.balancer.reason },
      },
    ],
    Version: DOCKER_VERSION,
    SkeinVersion: description.engineVersion,
    ...common,
  }
}

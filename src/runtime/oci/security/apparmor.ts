/**
 * The AppArmor profile for containers. Like Docker's, it denies mounts, AF_ALG sockets and writes
 * to the host's files in /proc and /sys. Source: apparmor.d(5).
 *
 * The kernel does not expose the rules of a loaded profile, so the daemon reloads the profile at
 * every start, which also updates running containers. A `docker-default` that belongs to dockerd or
 * to the administrator is never replaced.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { SwarmError } from '../../../base/errors.ts'
import { unwrappedPath } from '../../../host/carried/program-directory.ts'
import { provideProgram } from '../../../host/carried/provide.ts'
import { APPARMOR_ABI_FILE, PROGRAMS } from '../../../host/requirements/programs.ts'
import { isCarriedTool } from '../../../host/search-path.ts'
import { runTool } from '../../../host/run-command.ts'
import { findTool } from '../../../host/find-tool.ts'
import { readTextFile } from '../../../base/json-file.ts'

/** The profile name that Docker's tools and administrators expect. */
const DOCKER_PROFILE = 'docker-default'
/** The name to use if Docker is also installed, because dockerd loads `docker-default` itself. */
const SKEIN_PROFILE = 'skein-default'

const ENABLED_FILE = '/sys/module/apparmor/parameters/enabled'
/** This file is missing inside a container, where profiles belong to the host. */
const PROFILES_FILE = '/sys/kernel/security/apparmor/profiles'
const ADMIN_PROFILE_FILE = `/etc/apparmor.d/${DOCKER_PROFILE}`

/**
 * Peers that may signal and trace a container. Some systems give the runtimes their own profiles.
 */
const HOST_PEERS = ['unconfined', 'crun', 'runc']

/**
 * Matches processes that have the profile, alone or stacked with others. With no-new-privileges,
 * crun adds the container's profile to its own, which gives the label `crun//&docker-default`.
 */
const containerPeer = (name: string): string => `"{,**//&}${name}{,//&**}"`

const profileRules = (name: string): readonly string[] => [
  'network',
  // seccomp cannot see the address family when a 32-bit program calls socketcall(2).
  'deny network alg',
  'unix',
  'capability',
  'file',
  'umount',
  ...HOST_PEERS.map((peer) => `signal (receive) peer=${peer}`),
  ...HOST_PEERS.map((peer) => `ptrace (readby, tracedby) peer=${peer}`),
  `signal (send, receive) peer=${containerPeer(name)}`,
  `ptrace (trace, read, tracedby, readby) peer=${containerPeer(name)}`,
  'deny mount',
  // In /proc, only process directories and shared memory settings are writable.
  'deny /proc/* w',
  'deny /proc/{[^1-9s],s[^y],sy[^s],sys[^/]}*/** w',
  'deny /proc/sys/{[^k],k[^e]}** w',
  'deny /proc/sys/kernel/{[^s],s[^h],sh[^m]}** w',
  'deny /proc/{sysrq-trigger,kcore} rwklx',
  // In /sys, only cgroups are writable.
  'deny /sys/{[^f],f[^s]}*/** wklx',
  'deny /sys/fs/{[^c],c[^g]}*/** wklx',
  'deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rwklx',
]

/** Access to the host's files and programs, replaceable in tests. */
interface AppArmorHost {
  readonly root: string
  readonly findTool: typeof findTool
}

/**
 * Loads the current profile.
 * @returns its name, or undefined on hosts without AppArmor
 * @throws UNAVAILABLE, RUNTIME_FAILED, FAILED_PRECONDITION
 */
export async function loadAppArmorProfile(
  host: AppArmorHost = { root: '/', findTool },
): Promise<string | undefined> {
  const has = (path: string): boolean => existsSync(join(host.root, path))
  const isEnabled = (await readTextFile(join(host.root, ENABLED_FILE)))?.startsWith('Y') === true
  const loaded = isEnabled ? await readTextFile(join(host.root, PROFILES_FILE)) : undefined
  if (loaded === undefined) return undefined
  await provideProgram(PROGRAMS.apparmor)
  const parser = host.findTool('apparmor_parser')
  const isLoaded = loaded.split('\n').some((line) => line.startsWith(`${DOCKER_PROFILE} `))
  if (isLoaded && (parser === undefined || has(ADMIN_PROFILE_FILE))) return DOCKER_PROFILE
  if (parser === undefined) {
    throw new SwarmError('UNAVAILABLE', 'apparmor_parser is not installed (package apparmor)')
  }
  const hasDocker = host.findTool('dockerd') !== undefined || has('/snap/docker')
  const name = hasDocker ? SKEIN_PROFILE : DOCKER_PROFILE
  const lines = [
    ...abiRule(parser, has),
    `profile ${name} flags=(attach_disconnected,mediate_deleted) {`,
    ...profileRules(name).map((rule) => `  ${rule},`),
    '}',
  ]
  await runTool([parser, '--replace', '--skip-cache'], { input: `${lines.join('\n')}\n` })
  return name
}

/** Without an ABI, `apparmor_parser` 3.0 and later may leave the network rules unenforced. */
function abiRule(parser: string, has: (path: string) => boolean): string[] {
  if (isCarriedTool(parser)) return [`abi "${unwrappedPath(parser, APPARMOR_ABI_FILE)}",`]
  return has(APPARMOR_ABI_FILE) ? ['abi <abi/3.0>,'] : []
}

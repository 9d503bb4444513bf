/**
 * The AppArmor profile of containers. It denies what Docker's does: mounts, AF_ALG sockets, and
 * writes to what the kernel shows of the host in /proc and /sys. Source: apparmor.d(5).
 *
 * The kernel does not say which rules a loaded profile has, so every start of the daemon loads it
 * again, which also updates running containers. A `docker-default` that belongs to dockerd or to
 * the administrator is never replaced.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { SwarmError } from '../../../base/errors.ts'
import { runTool } from '../../../host/run-command.ts'
import { findTool } from '../../../host/find-tool.ts'
import { readTextFile } from '../../../base/json-file.ts'

/** The name that Docker's tools and administrators know. */
const DOCKER_PROFILE = 'docker-default'
/** Where Docker is installed too, and loads the other one. */
const OWN_PROFILE = 'skein-default'

const IS_ENABLED = '/sys/module/apparmor/parameters/enabled'
/** Absent in a container, whose host has the profiles. */
const LOADED = '/sys/kernel/security/apparmor/profiles'
const ADMINISTRATORS_FILE = `/etc/apparmor.d/${DOCKER_PROFILE}`
/** Unless a profile names this ABI, parsers from 3.0 on may leave its network rules unenforced. */
const ABI = 'abi/3.0'

/** Who may signal and trace a container: some systems give the runtimes profiles of their own. */
const OUTSIDE = ['unconfined', 'crun', 'runc']

const rulesOf = (name: string): readonly string[] => [
  'network',
  // seccomp cannot see the address family when a 32-bit program calls socketcall(2).
  'deny network alg',
  'unix',
  'capability',
  'file',
  'umount',
  ...OUTSIDE.map((peer) => `signal (receive) peer=${peer}`),
  ...OUTSIDE.map((peer) => `ptrace (readby, tracedby) peer=${peer}`),
  `signal (send, receive) peer=${name}`,
  `ptrace (trace, read, tracedby, readby) peer=${name}`,
  'deny mount',
  // Of /proc only processes may be written, and settings of shared memory.
  'deny /proc/* w',
  'deny /proc/{[^1-9s],s[^y],sy[^s],sys[^/]}*/** w',
  'deny /proc/sys/{[^k],k[^e]}** w',
  'deny /proc/sys/kernel/{[^s],s[^h],sh[^m]}** w',
  'deny /proc/{sysrq-trigger,kcore} rwklx',
  // Of /sys only cgroups.
  'deny /sys/{[^f],f[^s]}*/** wklx',
  'deny /sys/fs/{[^c],c[^g]}*/** wklx',
  'deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rwklx',
]

/** The host's files and programs. */
interface AppArmorHost {
  readonly root: string
  readonly findTool: typeof findTool
}

/**
 * Loads the current profile.
 * @returns its name, or undefined on hosts without AppArmor. @throws UNAVAILABLE, RUNTIME_FAILED
 */
export async function loadAppArmorProfile(
  host: AppArmorHost = { root: '/', findTool },
): Promise<string | undefined> {
  const has = (path: string): boolean => existsSync(join(host.root, path))
  const isEnabled = (await readTextFile(join(host.root, IS_ENABLED)))?.startsWith('Y') === true
  const loaded = isEnabled ? await readTextFile(join(host.root, LOADED)) : undefined
  if (loaded === undefined) return undefined
  const parser = host.findTool('apparmor_parser')
  const isLoaded = loaded.split('\n').some((line) => line.startsWith(`${DOCKER_PROFILE} `))
  if (isLoaded && (parser === undefined || has(ADMINISTRATORS_FILE))) return DOCKER_PROFILE
  if (parser === undefined) {
    throw new SwarmError('UNAVAILABLE', 'apparmor_parser is not installed (package apparmor)')
  }
  const hasDocker = host.findTool('dockerd') !== undefined || has('/snap/docker')
  const name = hasDocker ? OWN_PROFILE : DOCKER_PROFILE
  const lines = [
    ...(has(`/etc/apparmor.d/${ABI}`) ? [`abi <${ABI}>,`] : []),
    `profile ${name} flags=(attach_disconnected,mediate_deleted) {`,
    ...rulesOf(name).map((rule) => `  ${rule},`),
    '}',
  ]
  await runTool([parser, '--replace', '--skip-cache'], { input: `${lines.join('\n')}\n` })
  return name
}

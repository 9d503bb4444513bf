/**
 * Generates the shell script that turns the monitor's child into the task. It is a chain of `exec`
 * calls, so the PID never changes. Every value is quoted. The values go into a file that only its
 * owner can read, because environments contain secrets and arguments are visible in `ps`.
 *
 * The script never resolves a path inside the image. The daemon prepares the root directory
 * beforehand (`mounted-root.ts`, `root-files.ts`).
 */
import { withSafeEnvironment } from './guest-environment.ts'
import { GUEST_INIT } from './guest-init.ts'

/** How the image's files become the root directory of a task that runs without a container. */
export type ProcessMode =
  /** An overlay in a mount namespace. Requires root. */
  | 'chroot'
  /** An overlay in a user namespace that maps the user to root. */
  | 'user-chroot'
  /** A copy of the image, for hosts where root cannot create namespaces. */
  | 'copy'
  /** A copy of the image that proot(1) presents as the root directory. Does not require root. */
  | 'proot'

/** The modes in which a task has a mount namespace. */
export type MountingMode = Extract<ProcessMode, 'chroot' | 'user-chroot'>

/** Whether `mode` can mount anything. */
export function canMount(mode: ProcessMode): mode is MountingMode {
  return mode === 'chroot' || mode === 'user-chroot'
}

/** Absolute paths of the host tools that are used to enter the root. */
export interface EntryTools {
  readonly nsenter: string
  /** Empty if proot is not installed. */
  readonly proot: string
}

/** The root directory, working directory and user of a process. */
export interface ProcessEntry {
  readonly root: string
  /** An absolute path inside the root. */
  readonly cwd: string
  /** Defaults to the daemon's user. */
  readonly user?: { readonly uid: number; readonly gid: number } | undefined
  /** Host files that proot bind-mounts into the root, as `SOURCE:PATH`. */
  readonly shown?: readonly string[] | undefined
}

interface LaunchRequest extends Omit<ProcessEntry, 'root'> {
  readonly mode: ProcessMode
  readonly tools: EntryTools
  /** Absolute path of the task directory. */
  readonly directory: string
  readonly argv: readonly string[]
  readonly env: readonly string[]
}

/** The options of nsenter(1) that join the namespaces of the process `pid`. */
export function joinNamespaces(mode: MountingMode, pid: number): readonly string[] {
  const user = mode === 'user-chroot' ? ['--user', '--preserve-credentials'] : []
  return [`--target=${pid}`, ...user, '--mount']
}

/**
 * Returns the prefix that runs a command in `entry.root`. In proot mode, `purpose` tells the init
 * script whether it is starting a task or a check.
 */
export function enterRoot(
  mode: ProcessMode,
  tools: EntryTools,
  entry: ProcessEntry,
  purpose: 'task' | 'check',
): string[] {
  const { root, cwd, user, shown = [] } = entry
  if (mode === 'proot') {
    const paths = ['/dev', '/proc', '/sys', '/etc/resolv.conf', ...shown]
    const binds = paths.map((path) => `--bind=${path}`)
    return [tools.proot, '-0', `--rootfs=${root}`, `--cwd=${cwd}`, ...binds, ...GUEST_INIT, purpose]
  }
  const identity = user === undefined ? [] : [`--setgid=${user.gid}`, `--setuid=${user.uid}`]
  return [tools.nsenter, `--root=${root}`, `--wdns=${cwd}`, ...identity, '--']
}

export function launchScript(request: LaunchRequest): string {
  const { mode, tools, cwd, user, shown } = request
  const entry = { root: 'rootfs', cwd, user, shown }
  const { argv, env } = withSafeEnvironment(request)
  const command = [...enterRoot(mode, tools, entry, 'task'), ...argv]
  const lines = [
    '#!/bin/sh',
    'set -e',
    'umask 022',
    `cd ${quote(request.directory)}`,
    ...(mode === 'copy' ? DEVICE_SETUP_LINES : []),
    // With proot, the init script writes the PID to descriptor 3.
    ...(mode === 'proot' ? ['exec 3>pid'] : ['echo $$ >pid.tmp', 'mv pid.tmp pid']),
    `exec env -i -- ${[...env, ...command].map(quote).join(' ')}`,
  ]
  return `${lines.join('\n')}\n`
}

/**
 * Creates the devices that programs expect, for a root in which nothing can be mounted.
 * `/dev/stdout` and `/dev/stderr` are FIFOs that forward to the task's output streams, because
 * without /proc those streams cannot be opened by path.
 */
const DEVICE_SETUP_LINES = [
  'at=rootfs/dev',
  'for device in null:3 zero:5 full:7 random:8 urandom:9; do',
  '  rm -rf "$at/${device%:*}"',
  '  mknod -m 666 "$at/${device%:*}" c 1 "${device#*:}"',
  'done',
  'rm -rf "$at/stdout" "$at/stderr"',
  'mkfifo -m 666 "$at/stdout" "$at/stderr"',
  // Use subshells, so that the `cat` processes are not the task's children: some programs wait for
  // every child.
  '(cat <>"$at/stdout" &)',
  '(cat <>"$at/stderr" >&2 &)',
  'mkdir -p -m 1777 "$at/shm"',
]

/** Quotes any string as a single shell word. */
export function quote(word: string): string {
  return `'${word.replaceAll("'", String.raw`'\''`)}'`
}

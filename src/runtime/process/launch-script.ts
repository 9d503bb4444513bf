/**
 * The small shell script that turns the monitor's child into the task: one `exec` follows another,
 * so that the pid never changes. Generated with every value quoted, readable by its owner only:
 * environments hold secrets, and arguments show in `ps`.
 *
 * It resolves no path of the image. The daemon has completed the root directory before it runs
 * (`mounted-root.ts`, `root-files.ts`).
 */
import { withSafeEnvironment } from './guest-environment.ts'
import { GUEST_INIT } from './guest-init.ts'

/** How a task without a container gets its image's files as root directory. */
export type ProcessMode =
  /** An overlay in a mount namespace; as root. */
  | 'chroot'
  /** The same in a user namespace, where the user is root. */
  | 'user-chroot'
  /** A copy, where root may make no namespace. */
  | 'copy'
  /** A copy, and a proot(1) that pretends it is the root directory; without root. */
  | 'proot'

/** The modes in which a task has a mount namespace. */
export type MountingMode = Extract<ProcessMode, 'chroot' | 'user-chroot'>

/** Whether `mode` can mount anything. */
export function canMount(mode: ProcessMode): mode is MountingMode {
  return mode === 'chroot' || mode === 'user-chroot'
}

/** Host tools that a mode enters the root with, as absolute paths. */
export interface EntryTools {
  readonly nsenter: string
  /** Empty where it is not installed. */
  readonly proot: string
}

/** User and directory of a process; `root` is the path of the root directory. */
export interface Entry {
  readonly root: string
  /** Absolute, inside the root. */
  readonly cwd: string
  /** Undefined: stays who we are. */
  readonly user?: { readonly uid: number; readonly gid: number } | undefined
  /** Files of the host that a proot shows, `SOURCE:PATH`. */
  readonly shown?: readonly string[] | undefined
}

/** What the script must do. */
interface LaunchRequest extends Omit<Entry, 'root'> {
  readonly mode: ProcessMode
  readonly tools: EntryTools
  /** Absolute. */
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
 * The words before a command that runs it in `entry.root`. `purpose` tells a proot whether it
 * begins a task or a check beside one.
 */
export function enterRoot(
  mode: ProcessMode,
  tools: EntryTools,
  entry: Entry,
  purpose: 'task' | 'check',
): string[] {
  const { root, cwd, user, shown = [] } = entry
  if (mode === 'proot') {
    const places = ['/dev', '/proc', '/sys', '/etc/resolv.conf', ...shown]
    const shared = places.map((place) => `--bind=${place}`)
    return [
      tools.proot,
      '-0',
      `--rootfs=${root}`,
      `--cwd=${cwd}`,
      ...shared,
      ...GUEST_INIT,
      purpose,
    ]
  }
  const identity = user === undefined ? [] : [`--setgid=${user.gid}`, `--setuid=${user.uid}`]
  return [tools.nsenter, `--root=${root}`, `--wdns=${cwd}`, ...identity, '--']
}

/** Makes the script. */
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
    ...(mode === 'copy' ? COPIED_DEVICES : []),
    // The first process inside a proot writes its own pid.
    ...(mode === 'proot' ? ['exec 3>pid'] : ['echo $$ >pid.tmp', 'mv pid.tmp pid']),
    `exec env -i -- ${[...env, ...command].map(quote).join(' ')}`,
  ]
  return `${lines.join('\n')}\n`
}

/**
 * What programs expect although nothing can be mounted. `/dev/stdout` and `/dev/stderr` are pipes
 * to the task's own streams: without /proc there is no other name for those.
 */
const COPIED_DEVICES = [
  'at=rootfs/dev',
  'for device in null:3 zero:5 full:7 random:8 urandom:9; do',
  '  rm -rf "$at/${device%:*}"',
  '  mknod -m 666 "$at/${device%:*}" c 1 "${device#*:}"',
  'done',
  'rm -rf "$at/stdout" "$at/stderr"',
  'mkfifo -m 666 "$at/stdout" "$at/stderr"',
  // Not the task's children: some programs wait for all of theirs.
  '(cat <>"$at/stdout" &)',
  '(cat <>"$at/stderr" >&2 &)',
  'mkdir -p -m 1777 "$at/shm"',
]

/** One word for the shell, whatever is in it. */
export function quote(word: string): string {
  return `'${word.replaceAll("'", String.raw`'\''`)}'`
}

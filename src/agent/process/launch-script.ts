/**
 * The small shell script that turns the monitor's child into the task: it completes the root
 * directory, then one `exec` follows another, so that the pid never changes. Generated with every
 * value quoted, readable by its owner only: environments hold secrets, and arguments show in `ps`.
 *
 * The image's symbolic links are followed inside its root only, by the script's function `inside`:
 * an image with `/var/run -> /run` must not lead a mount to the host's `/run`.
 */
import type { DirectoryAttributes } from '../../image/ports.ts'
import type { TaskMount } from '../oci/mounts.ts'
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

/** Whether `mode` can mount anything. */
export function canMount(mode: ProcessMode): boolean {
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
export interface LaunchRequest extends Omit<Entry, 'root'> {
  readonly mode: ProcessMode
  readonly tools: EntryTools
  /** Absolute. */
  readonly directory: string
  /** Overlay's lower directories, topmost first, relative to `directory`; unused by copies. */
  readonly lower: readonly string[]
  /** Their owner and mode are set in the mounted root. */
  readonly directories: readonly DirectoryAttributes[]
  readonly mounts: readonly TaskMount[]
  readonly argv: readonly string[]
  readonly env: readonly string[]
}

/** Prefix of the command that runs the script: a session of its own, and namespaces by mode. */
export function launchPrefix(mode: ProcessMode): readonly string[] {
  switch (mode) {
    case 'chroot':
      return ['setsid', 'unshare', '--mount', '--propagation', 'private', 'sh']
    case 'user-chroot':
      return ['setsid', 'unshare', '--map-root-user', '--mount', 'sh']
    case 'copy':
    case 'proot':
      return ['setsid', 'sh']
    default:
      return mode satisfies never
  }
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
  const command = [...enterRoot(mode, tools, entry, 'task'), ...request.argv]
  const lines = [
    '#!/bin/sh',
    'set -e',
    'umask 022',
    `cd ${quote(request.directory)}`,
    INSIDE,
    ...(canMount(mode) ? mountedRoot(request) : []),
    ...(mode === 'copy' ? COPIED_DEVICES : []),
    ...directory(cwd),
    // The first process inside a proot writes its own pid.
    ...(mode === 'proot' ? ['exec 3>pid'] : ['echo $$ >pid.tmp', 'mv pid.tmp pid']),
    `exec env -i ${[...request.env, ...command].map(quote).join(' ')}`,
  ]
  return `${lines.join('\n')}\n`
}

/** `inside PATH` sets `at` to where PATH leads below `rootfs`, its links resolved. */
const INSIDE = `inside() {
  rest=$1 at=rootfs links=0
  while [ -n "$rest" ]; do
    name=\${rest%%/*}
    case $rest in */*) rest=\${rest#*/} ;; *) rest= ;; esac
    case $name in
      '' | .) continue ;;
      ..) [ "$at" = rootfs ] || at=\${at%/*}; continue ;;
    esac
    if [ -h "$at/$name" ]; then
      links=$((links + 1))
      [ $links -le 40 ] || { echo "$1: too many symbolic links in the image" >&2; exit 1; }
      target=$(readlink "$at/$name")
      case $target in /*) at=rootfs ;; esac
      rest=$target/$rest
    else
      at=$at/$name
    fi
  done
}`

function directory(path: string): string[] {
  return [`inside ${quote(path)}`, 'mkdir -p "$at"']
}

function mountedRoot(request: LaunchRequest): string[] {
  const extra = request.mode === 'user-chroot' ? ',userxattr' : ''
  const options = `lowerdir=${request.lower.join(':')},upperdir=upper,workdir=work${extra}`
  return [
    `mount -t overlay overlay -o ${quote(options)} rootfs`,
    ...request.directories.flatMap((attributes) => attributeLines(request.mode, attributes)),
    ...['/proc', '/sys', '/dev'].flatMap((path) => [
      ...directory(path),
      `mount --rbind ${path} "$at"`,
    ]),
    'inside /etc/resolv.conf',
    'if [ -e "$at" ]; then mount --bind /etc/resolv.conf "$at"; fi',
    ...request.mounts.flatMap(mountLines),
  ]
}

/** In a user namespace of one id there are no other owners. */
function attributeLines(
  mode: ProcessMode,
  { path, uid, gid, mode: bits }: DirectoryAttributes,
): string[] {
  const owner = mode === 'chroot' ? [`chown ${uid}:${gid} "$at"`] : []
  return [`inside ${quote(path)}`, ...owner, `chmod ${bits.toString(8)} "$at"`]
}

const MOUNT_FLAGS: ReadonlySet<string> = new Set(['ro', 'nosuid', 'nodev', 'noexec'])

function mountLines(mount: TaskMount): string[] {
  const source = quote(mount.source)
  if (mount.type === 'tmpfs') {
    const options = quote(mount.options.join(','))
    return [...directory(mount.destination), `mount -t tmpfs -o ${options} tmpfs "$at"`]
  }
  const flags = mount.options.filter((option) => MOUNT_FLAGS.has(option))
  return [
    `inside ${quote(mount.destination)}`,
    `if [ -d ${source} ]; then mkdir -p "$at"; else mkdir -p "\${at%/*}"; : >>"$at"; fi`,
    ...(mount.subpath === undefined
      ? [`mount --rbind ${source} "$at"`]
      : subpathLines(mount.source, mount.subpath)),
    ...(flags.includes('ro') ? [`mount -o remount,bind,${flags.join(',')} "$at"`] : []),
  ]
}

/** Opens the directory, checks that it lies in the volume, and mounts the descriptor. */
function subpathLines(volume: string, subpath: string): string[] {
  return [
    `volume=$(readlink -f ${quote(volume)})`,
    `exec 4<"$volume"/${quote(subpath)}/.`,
    'case $(readlink /proc/self/fd/4)/ in "$volume"/*) ;; *)',
    `  printf '%s\\n' ${quote(`subpath "${subpath}" leads out of its volume`)} >&2; exit 1`,
    'esac',
    'mount --no-canonicalize --rbind /proc/self/fd/4 "$at"',
    'exec 4<&-',
  ]
}

/**
 * What programs expect although nothing can be mounted. `/dev/stdout` and `/dev/stderr` are pipes
 * to the task's own streams: without /proc there is no other name for those.
 */
const COPIED_DEVICES = [
  ...directory('/dev'),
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
  'inside /etc/resolv.conf',
  'if [ -e "$at" ]; then cat /etc/resolv.conf >"$at"; fi',
]

/** One word for the shell, whatever is in it. */
export function quote(word: string): string {
  return `'${word.replaceAll("'", String.raw`'\''`)}'`
}

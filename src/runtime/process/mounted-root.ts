/**
 * The root directory of a supervised process, mounted in a mount namespace of its own.
 *
 * A small holder process creates the namespace and mounts the overlay. The daemon accesses the
 * namespace through `/proc/PID`, resolves every mount point and subpath there, and mounts onto the
 * open descriptors. As a result, neither a symlink in the image nor a container that shares a
 * volume can redirect a mount to the host. The task then joins the namespace. The holder exits when
 * its stdin closes, so nothing is left behind if the daemon dies.
 */
import { fstatSync } from 'node:fs'
import { spawn } from 'node:child_process'
import type { Stats } from 'node:fs'
import { mkdir, readFile, readdir, realpath, stat, symlink, writeFile } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { SwarmError } from '../../base/errors.ts'
import { findInRoot, pinEntry, toByteString } from '../../host/files/rooted-files.ts'
import type { OpenLocation } from '../../host/files/rooted-files.ts'
import { runTool, toolEnvironment } from '../../host/run-command.ts'
import type { TaskMount } from '../shared/mounts.ts'
import { openMountSource } from '../shared/volumes.ts'
import { joinNamespaces, type MountingMode } from './launch-script.ts'
import { RESOLVER_FILE } from '../shared/resolver-file.ts'
import { findResolverFile, makeDirectoryInRoot, makeReadable } from './root-files.ts'

const HOLDER_SCRIPT = 'mount -t overlay overlay -o "$1" rootfs && echo mounted && read -r nothing'
const UNSHARE_ARGS: Readonly<Record<MountingMode, readonly string[]>> = {
  chroot: ['--mount'],
  'user-chroot': ['--map-root-user', '--mount'],
}
const RESTRICTIVE_OPTIONS: ReadonlySet<string> = new Set(['ro', 'nosuid', 'nodev', 'noexec'])

/** The descriptors that mount(8) inherits. */
const TARGET = '/proc/self/fd/3'
const SOURCE = '/proc/self/fd/4'

/** The links in `/dev` through which a program opens its own streams. */
const STREAM_LINKS: ReadonlyMap<string, string> = new Map([
  ['fd', '/proc/self/fd'],
  ['stdin', '/proc/self/fd/0'],
  ['stdout', '/proc/self/fd/1'],
  ['stderr', '/proc/self/fd/2'],
])
/** The mount point of the host's `/dev` inside a private one. */
const HOST_DEVICES = '.skein-host'

interface OverlayRequest {
  readonly mode: MountingMode
  /** The path of nsenter(1). */
  readonly nsenter: string
  /** The task directory, with `rootfs`, `upper` and `work`. */
  readonly directory: string
  /** The lower layers, topmost first, relative to `directory`. */
  readonly lower: readonly string[]
  /** Whether the task's binds show what the host mounts later. */
  readonly followsHost?: boolean
}

/**
 * A mount namespace that contains a task's root. Dispose of it once the task has entered the
 * namespace.
 */
export class MountedRoot implements Disposable {
  /** The prefix that runs a command in the namespace. */
  readonly enter: readonly string[]
  /** The path through which the daemon accesses the root directory. */
  readonly path: string
  readonly #holderProcPath: string
  readonly #release: () => void

  private constructor({ mode, nsenter }: OverlayRequest, pid: number, release: () => void) {
    this.enter = [nsenter, ...joinNamespaces(mode, pid)]
    this.#holderProcPath = `/proc/${pid}`
    this.path = `${this.#holderProcPath}/cwd/rootfs`
    this.#release = release
  }

  /** Creates the namespace and mounts the overlay. @throws RUNTIME_FAILED */
  static async open(request: OverlayRequest): Promise<MountedRoot> {
    const { mode, directory, lower } = request
    const extra = mode === 'user-chroot' ? ',userxattr' : ''
    const options = `lowerdir=${lower.join(':')},upperdir=upper,workdir=work${extra}`
    const propagation = `--propagation=${request.followsHost === true ? 'slave' : 'private'}`
    const args = [
      ...UNSHARE_ARGS[mode],
      propagation,
      'sh',
      '-c',
      HOLDER_SCRIPT,
      'skein-mounts',
      options,
    ]
    const holder = spawn('unshare', args, { cwd: directory, env: toolEnvironment() })
    let errors = ''
    holder.stderr.setEncoding('utf8').on('data', (chunk: string) => (errors += chunk))
    const isMounted = await new Promise<boolean>((resolve, reject) => {
      holder.stdout.once('data', () => resolve(true))
      holder.once('close', () => resolve(false))
      holder.once('error', (cause) => {
        reject(new SwarmError('RUNTIME_FAILED', 'cannot run unshare', { cause }))
      })
    })
    if (!isMounted || holder.pid === undefined) {
      throw new SwarmError('RUNTIME_FAILED', errors.trim() || 'the image could not be mounted')
    }
    return new MountedRoot(request, holder.pid, () => {
      for (const stream of [holder.stdin, holder.stdout, holder.stderr]) stream.destroy()
    })
  }

  /** Mounts the host's `/proc`, `/sys` and `/dev`, and `resolv.conf` if the image has one. */
  async mountSystem(resolverPath: string): Promise<void> {
    for (const path of ['/proc', '/sys']) await this.mount(hostBindMount(path))
    await this.#mountDevices()
    await using resolver = await findResolverFile(this.path)
    if (resolver !== undefined)
      await this.mount({ ...hostBindMount(RESOLVER_FILE), source: resolverPath })
  }

  /**
   * Mounts `mount` inside the root, creating the mount point if it is missing.
   * @throws INVALID_ARGUMENT, RUNTIME_FAILED
   */
  async mount(mount: TaskMount): Promise<void> {
    const { destination, source, subpath, allowsFile, options } = mount
    if (mount.type === 'tmpfs') {
      await using directory = await makeDirectoryInRoot(this.path, destination)
      await this.#runMount(
        ['-t', 'tmpfs', '-o', options.join(','), 'tmpfs'],
        [directory.descriptor],
      )
      return
    }
    // A descriptor can only be mounted in the namespace that it was opened in.
    await using subdirectory =
      subpath === undefined
        ? undefined
        : await openMountSource(
            `${this.#holderProcPath}/root${await realpath(source)}`,
            subpath,
            allowsFile,
          )
    const stats = subdirectory ? fstatSync(subdirectory.descriptor) : await stat(source)
    await using location = await this.#ensureMountPoint(destination, stats.isDirectory())
    await using target = await pinMountPoint(location, destination)
    if (subdirectory === undefined) await this.#runMount(['--rbind', source], [target.fd])
    else await this.#runMount(['--rbind', SOURCE], [target.fd, subdirectory.descriptor])
    if (options.includes('ro')) await this.#remountReadOnly(mount, location, stats)
  }

  [Symbol.dispose](): void {
    this.#release()
  }

  /**
   * Shares the host's `/dev`, if it has the stream links. The kernel does not create them, and root
   * can replace them by accident. Without them, whatever the task writes to `/dev/stdout` would go
   * to a file in the host's memory, so it gets a private `/dev` with links to the host's devices.
   */
  async #mountDevices(): Promise<void> {
    const host = hostBindMount('/dev')
    const entries = await readdir(`${this.#holderProcPath}/root/dev`, { withFileTypes: true })
    const streams = entries.filter(
      (entry) => STREAM_LINKS.has(entry.name) && entry.isSymbolicLink(),
    )
    if (streams.length === STREAM_LINKS.size) return this.mount(host)
    await this.mount({ ...host, type: 'tmpfs', options: ['nosuid', 'mode=755', 'size=64m'] })
    await this.mount({ ...host, destination: `/dev/${HOST_DEVICES}` })
    const devices = entries.map(({ name }) => [name, `${HOST_DEVICES}/${name}`] as const)
    await using directory = await makeDirectoryInRoot(this.path, '/dev')
    for (const [name, target] of new Map([...devices, ...STREAM_LINKS])) {
      await symlink(target, directory.at(toByteString(name)))
    }
  }

  async #ensureMountPoint(path: string, isDirectory: boolean): Promise<OpenLocation> {
    const location = await findInRoot(this.path, path, {
      followsLast: true,
      onCreate: makeReadable,
    })
    const { directory, name, stats } = location
    if (stats !== undefined) return location
    try {
      if (isDirectory) await mkdir(directory.at(name), 0o755)
      else await writeFile(directory.at(name), '', { flag: 'wx', mode: 0o644 })
      return location
    } catch (error) {
      await location[Symbol.asyncDispose]()
      throw error
    }
  }

  /**
   * Makes a new bind mount read-only. The mount point is opened again, because the descriptor from
   * before the mount still refers to the file underneath.
   */
  async #remountReadOnly(mount: TaskMount, location: OpenLocation, source: Stats): Promise<void> {
    await using mounted = await pinMountPoint(location, mount.destination)
    const { dev, ino } = await mounted.stat()
    if (dev !== source.dev || ino !== source.ino) throw mountPointChangedError(mount.destination)
    const options = [...(await this.#readMountOptions(mounted)), ...mount.options]
    const flags = options.filter((option) => RESTRICTIVE_OPTIONS.has(option))
    await this.#runMount(['-o', ['remount', 'bind', ...flags].join(','), 'none'], [mounted.fd])
  }

  /** Reads a mount's options, because a remount drops any that it does not repeat. See proc(5). */
  async #readMountOptions({ fd }: FileHandle): Promise<readonly string[]> {
    const id = /^mnt_id:\s*(\d+)/m.exec(await readFile(`/proc/self/fdinfo/${fd}`, 'utf8'))?.[1]
    const table = await readFile(`${this.#holderProcPath}/mountinfo`, 'utf8')
    const line = table.split('\n').find((entry) => entry.startsWith(`${id} `))
    return line?.split(' ')[5]?.split(',') ?? []
  }

  /** Runs mount(8) in the namespace, with the first descriptor as its target. */
  async #runMount(args: readonly string[], descriptors: readonly number[]): Promise<void> {
    await runTool([...this.enter, 'mount', '--no-canonicalize', ...args, TARGET], { descriptors })
  }
}

function hostBindMount(path: string): TaskMount {
  return { type: 'bind', source: path, destination: path, options: [] }
}

async function pinMountPoint(location: OpenLocation, destination: string): Promise<FileHandle> {
  const pinned = await pinEntry(location)
  if (pinned === undefined) throw mountPointChangedError(destination)
  return pinned
}

function mountPointChangedError(destination: string): SwarmError {
  const reason = 'another container changed the mount point while it was being mounted'
  return new SwarmError('RUNTIME_FAILED', `mount ${destination}: ${reason}`)
}

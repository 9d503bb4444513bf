/**
 * Mounts the file system that a volume's options describe: an NFS or CIFS share, a disk, a
 * directory or a tmpfs. If a server is down, every call that touches its files blocks, so all such
 * calls run in child processes with a timeout. Follows the behaviour of moby's
 * `volume/local/local_unix.go`.
 */
import { rm, writeFile } from 'node:fs/promises'
import { isIP, isIPv4 } from 'node:net'
import { join } from 'node:path'
import type { Clock } from '../base/clock.ts'
import { deadline, rejectOnAbort } from '../base/deadline.ts'
import { SwarmError } from '../base/errors.ts'
import { withoutPasswords, type Volume } from '../store/specs/local-volume.ts'
import { isAtOrBelow, readMountTable } from '../host/mount-table.ts'
import { runCommand, type CommandResult } from '../host/run-command.ts'
import { tryCreateMemoryDirectory } from '../host/files/memory-directory.ts'
import { removeTree } from '../host/files/tree-removal.ts'

/** How long to wait for a server or a disk. */
const MOUNT_TIMEOUT_MS = 30_000
/** Extra time after which we stop waiting for a process that even SIGKILL cannot end. */
const KILL_TIMEOUT_MS = 5_000

const NETWORK_TYPES: ReadonlySet<string> = new Set(['nfs', 'nfs4', 'cifs', 'smb3'])

export class VolumeMounter {
  readonly #clock: Clock
  readonly #timeoutMs: number

  constructor(clock: Clock, timeoutMs = MOUNT_TIMEOUT_MS) {
    this.#clock = clock
    this.#timeoutMs = timeoutMs
  }

  /**
   * Mounts the volume unless it is already mounted. The options are passed in a temporary fstab
   * file, because they may contain a password and any user can read a process's arguments. The file
   * is kept in memory, or at `fallbackPath` on a host without an in-memory file system.
   * @throws RUNTIME_FAILED with the reason
   */
  async mount(volume: Volume, fallbackPath: string): Promise<void> {
    const { name, mountpoint, options = {} } = volume
    const { type = '', device = '' } = options
    const subject = `volume "${name}": ${type} ${withoutPasswords(device)}`
    if (!(await isMountPoint(mountpoint))) {
      const line = await this.#fstabLine(volume)
      const memory = await tryCreateMemoryDirectory()
      const fstabPath = memory === undefined ? fallbackPath : join(memory, 'fstab')
      try {
        await writeFile(fstabPath, line, { mode: 0o600 })
        // Without `--read-write`, mount(8) silently falls back to read-only if writing is denied.
        const access = (options['o'] ?? '').split(',').includes('ro') ? [] : ['--read-write']
        const argv = ['mount', '--internal-only', ...access, '--fstab', fstabPath, mountpoint]
        assertSucceeded(subject, await this.#run(subject, argv))
      } finally {
        if (memory !== undefined) await removeTree(memory)
        // A power cut may also have left this file behind under an earlier release.
        await rm(fallbackPath, { force: true })
      }
      // With the `nofail` option, mount(8) reports success even if it failed.
      if (!(await isMountPoint(mountpoint))) {
        throw new SwarmError('RUNTIME_FAILED', `${subject}: mount failed`)
      }
    }
    // Check that the server responds. The kernel never caches the result of statfs.
    assertSucceeded(subject, await this.#run(subject, ['stat', '-f', mountpoint]))
  }

  /** Detaches the mount immediately. The kernel releases it once its last open file is closed. */
  async unmount({ name, mountpoint }: Volume): Promise<void> {
    if (!(await isMountPoint(mountpoint))) return
    const argv = ['umount', '--internal-only', '--lazy', '--no-canonicalize', mountpoint]
    assertSucceeded(`volume "${name}"`, await this.#run(`volume "${name}"`, argv))
  }

  async #run(subject: string, argv: readonly string[]): Promise<CommandResult> {
    const timeoutMs = this.#timeoutMs
    using limit = deadline(this.#clock, timeoutMs + KILL_TIMEOUT_MS, subject)
    const result = await rejectOnAbort(limit.signal, runCommand(argv, { timeoutMs }))
    if (result.code !== undefined) return result
    const message = `${subject}: no answer within ${timeoutMs / 1000} s`
    throw new SwarmError('RUNTIME_FAILED', message)
  }

  /** Builds the volume's fstab(5) line. */
  async #fstabLine(volume: Volume): Promise<string> {
    const { type = '', device = '', o = '' } = volume.options ?? {}
    const requested = { device, o }
    const { device: source, o: options } = NETWORK_TYPES.has(type)
      ? await this.#resolveHosts(volume.name, type, requested)
      : requested
    const fields = [source || 'none', volume.mountpoint, type, options || 'defaults']
    return `${fields.map(escapeField).join(' ')} 0 0\n`
  }

  /** Replaces host names with addresses, because the kernel cannot resolve names. */
  async #resolveHosts(
    name: string,
    type: string,
    { device, o }: MountSource,
  ): Promise<MountSource> {
    const address = /(?:^|,)addr=([^,]*)/.exec(o)?.[1] ?? ''
    if (address !== '') {
      return {
        device,
        o: o.replace(`addr=${address}`, `addr=${await this.#resolveHost(name, address)}`),
      }
    }
    if (type.startsWith('nfs')) {
      const host = /^\[?([^/]*?)\]?:\//.exec(device)?.[1] ?? ''
      if (host === '') return { device, o }
      const found = `addr=${await this.#resolveHost(name, host)}`
      return { device, o: o === '' ? found : `${o},${found}` }
    }
    if (withoutPasswords(device) !== device) {
      const advice = 'pass username= and password= in the "o" option instead'
      const message = `volume "${name}": the device must not contain credentials; ${advice}`
      throw new SwarmError('RUNTIME_FAILED', message)
    }
    const host = /^(?:\w+:)?\/\/([^/]+)/.exec(device)?.[1] ?? ''
    return {
      device: device.replace(host, host === '' ? '' : await this.#resolveHost(name, host)),
      o,
    }
  }

  /**
   * Resolves `host` to an address. The lookup runs in a child process, because the system resolver
   * can block one of Node's few threads.
   */
  async #resolveHost(name: string, host: string): Promise<string> {
    if (isIP(host) !== 0) return host
    const subject = `volume "${name}": address of ${host}`
    const { stdout } = await this.#run(subject, ['getent', 'ahosts', host])
    const found = stdout.split('\n').map((line) => line.split(' ')[0] ?? '')
    const address = found.find((text) => isIPv4(text)) ?? found[0] ?? ''
    if (address !== '') return address
    const message = `volume "${name}": error resolving passed in network volume address: ${host}`
    throw new SwarmError('RUNTIME_FAILED', message)
  }
}

interface MountSource {
  readonly device: string
  readonly o: string
}

/** Lists the mount points at or below `directory`. It reads mountinfo and contacts no server. */
export async function mountsIn(directory: string): Promise<readonly string[]> {
  const points = (await readMountTable()).map(({ point }) => point)
  return points.filter((point) => isAtOrBelow(point, directory))
}

async function isMountPoint(directory: string): Promise<boolean> {
  return (await mountsIn(directory)).includes(directory)
}

const PERMISSION_DENIED_MESSAGE =
  'permission denied: the credentials are wrong or allow only reading (use option ro)'

/** @throws RUNTIME_FAILED with the tool's error message, minus its prefix */
function assertSucceeded(subject: string, { code, stderr }: CommandResult): void {
  if (code === 0) return
  const [line = ''] = stderr.trim().split('\n')
  const reason = line.replace(/^\w+: (?:\/[^:]*: )?/, '') || `exit code ${code}`
  // mount(8) reports every EACCES this way.
  const text = reason.includes('is write-protected') ? PERMISSION_DENIED_MESSAGE : reason
  throw new SwarmError('RUNTIME_FAILED', `${subject}: ${withoutPasswords(text)}`)
}

function escapeField(field: string): string {
  return field.replaceAll(/[\s\\]/g, (character) => {
    return `\\${character.charCodeAt(0).toString(8).padStart(3, '0')}`
  })
}

/**
 * Mounting what a volume's options name: a share of an NFS or CIFS server, a disk, a directory,
 * memory. A server that is dead makes every call that touches its files wait, so all of them are
 * made by other processes, which have a time limit.
 * Source: moby `volume/local/local_unix.go`, in its behaviour.
 */
import { readFile, rm, writeFile } from 'node:fs/promises'
import { isIP, isIPv4 } from 'node:net'
import type { Clock } from '../base/clock.ts'
import { deadline, within } from '../base/deadline.ts'
import { SwarmError } from '../base/errors.ts'
import { withoutPasswords } from '../store/specs/local-volume.ts'
import type { Volume } from '../store/specs/local-volume.ts'
import { runCommand } from '../host/run-command.ts'
import type { CommandResult } from '../host/run-command.ts'

/** Longest wait for a server or a disk, milliseconds. */
const MOUNT_TIMEOUT_MS = 30_000
/** For a process that not even SIGKILL ends. */
const KILL_TIMEOUT_MS = 5_000

const NETWORK_TYPES: ReadonlySet<string> = new Set(['nfs', 'nfs4', 'cifs', 'smb3'])

/** Mounts volumes. */
export class VolumeMounter {
  readonly #clock: Clock
  readonly #timeoutMs: number

  constructor(clock: Clock, timeoutMs = MOUNT_TIMEOUT_MS) {
    this.#clock = clock
    this.#timeoutMs = timeoutMs
  }

  /**
   * Mounts it, if it is not. `table` is a file to be made for this and deleted: arguments of a
   * process can be read by everybody, and may hold a password.
   * @throws RUNTIME_FAILED saying why
   */
  async mount(volume: Volume, table: string): Promise<void> {
    const { name, mountpoint, options = {} } = volume
    const { type = '', device = '' } = options
    const subject = `volume "${name}": ${type} ${withoutPasswords(device)}`
    if (!(await isMountPoint(mountpoint))) {
      const line = await this.#tableLine(volume)
      await writeFile(table, line, { mode: 0o600 })
      try {
        // Else what may not be written would be mounted read-only, and nobody told.
        const access = (options['o'] ?? '').split(',').includes('ro') ? [] : ['--read-write']
        const argv = ['mount', '--internal-only', ...access, '--fstab', table, mountpoint]
        assertDone(subject, await this.#run(subject, argv))
      } finally {
        await rm(table, { force: true })
      }
      // With the option `nofail` a mount that failed has succeeded.
      if (!(await isMountPoint(mountpoint))) {
        throw new SwarmError('RUNTIME_FAILED', `${subject}: could not be mounted`)
      }
    }
    // Unlike the rest of what a server said, this is never remembered by the kernel.
    assertDone(subject, await this.#run(subject, ['stat', '-f', mountpoint]))
  }

  /** It vanishes at once, and for good when the last who has files open there has ended. */
  async unmount({ name, mountpoint }: Volume): Promise<void> {
    if (!(await isMountPoint(mountpoint))) return
    const argv = ['umount', '--internal-only', '--lazy', '--no-canonicalize', mountpoint]
    assertDone(`volume "${name}"`, await this.#run(`volume "${name}"`, argv))
  }

  async #run(subject: string, argv: readonly string[]): Promise<CommandResult> {
    const timeoutMs = this.#timeoutMs
    using limit = deadline(this.#clock, timeoutMs + KILL_TIMEOUT_MS, subject)
    const result = await within(limit.signal, runCommand(argv, { timeoutMs }))
    if (result.code !== undefined) return result
    const message = `${subject}: no answer within ${timeoutMs / 1000} s`
    throw new SwarmError('RUNTIME_FAILED', message)
  }

  /** As in fstab(5). */
  async #tableLine(volume: Volume): Promise<string> {
    const { type = '', device = '', o = '' } = volume.options ?? {}
    const asked = { device, o }
    const { device: source, o: options } = NETWORK_TYPES.has(type)
      ? await this.#resolved(volume.name, type, asked)
      : asked
    const fields = [source || 'none', volume.mountpoint, type, options || 'defaults']
    return `${fields.map(escaped).join(' ')} 0 0\n`
  }

  /** The kernel knows no names of hosts. */
  async #resolved(name: string, type: string, { device, o }: Place): Promise<Place> {
    const address = /(?:^|,)addr=([^,]*)/.exec(o)?.[1] ?? ''
    if (address !== '') {
      return {
        device,
        o: o.replace(`addr=${address}`, `addr=${await this.#lookUp(name, address)}`),
      }
    }
    if (type.startsWith('nfs')) {
      const host = /^\[?([^/]*?)\]?:\//.exec(device)?.[1] ?? ''
      if (host === '') return { device, o }
      const found = `addr=${await this.#lookUp(name, host)}`
      return { device, o: o === '' ? found : `${o},${found}` }
    }
    if (withoutPasswords(device) !== device) {
      const advice = 'put username= and password= into the option o'
      const message = `volume "${name}": the device must not contain credentials; ${advice}`
      throw new SwarmError('RUNTIME_FAILED', message)
    }
    const host = /^(?:\w+:)?\/\/([^/]+)/.exec(device)?.[1] ?? ''
    return { device: device.replace(host, host === '' ? '' : await this.#lookUp(name, host)), o }
  }

  /** By a process, since the system's resolver can keep a thread waiting, and Node has few. */
  async #lookUp(name: string, host: string): Promise<string> {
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

interface Place {
  readonly device: string
  readonly o: string
}

/** Mount points at or below `directory`, from the kernel's list: nothing is asked of any server. */
export async function mountsIn(directory: string): Promise<readonly string[]> {
  const points = await mountPointsOf('self')
  return points.filter((point) => point === directory || point.startsWith(`${directory}/`))
}

/** All mount points that a process sees, relative to its root. */
export async function mountPointsOf(pid: string): Promise<readonly string[]> {
  const lines = (await readFile(`/proc/${pid}/mountinfo`, 'utf8')).trimEnd().split('\n')
  return lines.map((line) => unescaped(line.split(' ')[4] ?? ''))
}

async function isMountPoint(directory: string): Promise<boolean> {
  return (await mountsIn(directory)).includes(directory)
}

const DENIED = 'permission denied: the account is wrong, or may only read (option ro)'

/** @throws RUNTIME_FAILED with the tool's reason alone */
function assertDone(subject: string, { code, stderr }: CommandResult): void {
  if (code === 0) return
  const [line = ''] = stderr.trim().split('\n')
  const reason = line.replace(/^\w+: (?:\/[^:]*: )?/, '') || `exit code ${code}`
  // What mount(8) makes of every EACCES.
  const text = reason.includes('is write-protected') ? DENIED : reason
  throw new SwarmError('RUNTIME_FAILED', `${subject}: ${withoutPasswords(text)}`)
}

function escaped(field: string): string {
  return field.replaceAll(/[\s\\]/g, (letter) => {
    return `\\${letter.charCodeAt(0).toString(8).padStart(3, '0')}`
  })
}

function unescaped(field: string): string {
  return field.replaceAll(/\\(\d{3})/g, (_, digits: string) => {
    return String.fromCharCode(Number.parseInt(digits, 8))
  })
}

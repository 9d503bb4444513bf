/**
 * The interface to node-local volumes, and the options of Docker's `local` driver: `type`, `device`
 * and `o` (mount options). The same rules apply to `volume create` and to a service's mounts.
 * Source: the behaviour of moby `volume/local/local_unix.go`.
 */
import { byName } from '../../base/wording.ts'
import { parseBytes } from '../../formats/quantity.ts'
import type { VolumeVersion } from './volume-version.ts'

type StringMap = Readonly<Record<string, string>>

/** The only supported driver. */
export const LOCAL_DRIVER = 'local'

/** Marks a volume that was created without a name. `prune` removes such volumes by default. */
export const ANONYMOUS_LABEL = 'com.docker.volume.anonymous'

/** Valid volume names. They are used as directory names. */
export const VOLUME_NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}$/

/** File system types that keep their files on a server or in memory. */
export const NOT_ON_DISK =
  /^(?:nfs4?|cifs|smb3|smbfs|ceph|(?:fuse\.)?glusterfs|lustre|tmpfs|ramfs)$/

/** Matches a template that gives a volume a different name on each node. */
export const PER_NODE = /\{\{(?:(?!\{\{)[^}])*(?:\.Node|\bnodeLabel)\b/

export interface VolumeRequest {
  /** If empty, a name is generated. */
  readonly name: string
  /** Defaults to `local`. */
  readonly driver?: string | undefined
  readonly labels?: StringMap | undefined
  readonly options?: StringMap | undefined
}

/** Describes a volume that is a copy, and that no container has used since it was copied. */
export interface VolumeCopy {
  /** The node that the data came from, or that it was moved to. */
  readonly nodeId: string
  /** An RFC 3339 timestamp. */
  readonly copiedAt: string
}

export interface Volume {
  readonly name: string
  /** An RFC 3339 timestamp. */
  readonly createdAt: string
  readonly labels?: StringMap | undefined
  /**
   * The driver options. If there are any, the files are stored externally and are mounted while a
   * container needs them.
   */
  readonly options?: StringMap | undefined
  /** The path of the volume's files on this node. */
  readonly mountpoint: string
  readonly copy?: VolumeCopy
  /** Set if the volume has an identity. */
  readonly version?: VolumeVersion
}

/** This node's volumes, whether or not it is in a swarm. Implemented by `volumes/`. */
export interface NodeVolumes {
  /** Returns the volumes sorted by name. */
  list(): Promise<readonly Volume[]>
  find(name: string): Promise<Volume | undefined>
  /**
   * Creates a volume, or returns the existing one with that name.
   * @throws INVALID_ARGUMENT; NOT_FOUND for an unknown driver; ALREADY_EXISTS if its options differ
   */
  create(request: VolumeRequest): Promise<Volume>
  /** Deletes a volume and all its files. @throws NOT_FOUND; FAILED_PRECONDITION if it is in use */
  remove(name: string): Promise<void>
  /**
   * Returns a function that maps a volume's name to the IDs of the containers that use it,
   * including exited containers.
   */
  users(): Promise<(name: string) => readonly string[]>
  /** Deletes what interrupted copies have received. Returns the bytes that were freed. */
  pruneInterruptedCopies(): Promise<number>
  /** Returns the total size of the volume's files in bytes. */
  sizeOf(volume: Volume, signal?: AbortSignal): Promise<number>
}

/**
 * Reads and replaces the files of volumes as tar archives. Implemented by
 * `containers/volume-archives.ts`.
 */
export interface VolumeFiles {
  /**
   * Streams all files of a volume. With `pause`, the containers that use it are paused so that
   * the archive is consistent.
   * @throws NOT_FOUND; FAILED_PRECONDITION if the files are stored externally; STORAGE_FULL
   */
  read(
    name: string,
    options: { readonly pause: boolean; readonly signal: AbortSignal },
  ): Promise<AsyncIterable<Uint8Array>>
  /**
   * Atomically replaces a volume's files, creating the volume if necessary.
   * @returns warnings about attributes that could not be restored
   * @throws FAILED_PRECONDITION if a running container uses it, or its files are stored externally
   */
  replace(
    name: string,
    tar: AsyncIterable<Uint8Array>,
    options?: { readonly mustBeNew: boolean },
  ): Promise<readonly string[]>
  /** Compares or replaces single files. @throws NOT_FOUND, FAILED_PRECONDITION */
  edit(name: string, edits: readonly FileEdit[]): Promise<EditResult>
}

/** A client's version of a file in a volume. */
export interface FileEdit {
  /** The path in the volume, with one character for each byte. */
  readonly Path: string
  readonly Mode: number
  readonly SizeBytes: number
  readonly ModifiedSeconds: number
  /** SHA-256 in hexadecimal. Without it, the times are compared. */
  readonly Digest?: string | undefined
  /** In Base64. Without it, the file is only compared. */
  readonly Content?: string | undefined
  /** Whether to replace the file even if a container has changed or deleted it. */
  readonly Overwrite?: boolean | undefined
}

/**
 * - `edited`: only the client has changed the file.
 * - `outdated`: only a container has changed or deleted it.
 * - `disputed`: both may have changed it.
 */
export type EditState = 'unchanged' | 'edited' | 'outdated' | 'disputed' | 'sent'

export interface EditResult {
  readonly States: readonly EditState[]
  /** Where the node keeps the files that it has replaced, as `PATH/TIME`. */
  readonly ReplacedDirectory: string
}

/** Each option, with the other options that it requires. */
const OPTION_DEPENDENCIES: Readonly<Record<string, readonly string[]>> = {
  type: ['device'],
  device: ['type'],
  o: ['device', 'type'],
  size: [],
}

/**
 * Validates a volume's options. Returns dockerd's error message, or undefined if they are valid.
 */
export function volumeOptionProblem(options: StringMap = {}): string | undefined {
  const names = Object.keys(options)
  const unknown = names.find((name) => !Object.hasOwn(OPTION_DEPENDENCIES, name))
  if (unknown !== undefined) return `invalid option: ${JSON.stringify(unknown)}`
  const { type = '', device = '', size } = options
  if (type === 'cifs' && /^(?:\w+:)?\/\/[^/]*:\d+(?:\/|$)/.test(device)) {
    return "port not allowed in CIFS device URL, include 'port' in 'o='"
  }
  if (size !== undefined) {
    const bytes = parseBytes(size)
    if (Number.isNaN(bytes)) return `invalid size: '${size}'`
    if (bytes > 0) return 'quota size requested but no quota support'
  }
  const missing = names
    .flatMap((name) => OPTION_DEPENDENCIES[name] ?? [])
    .find((name) => !(name in options))
  return missing === undefined ? undefined : `missing required option: ${JSON.stringify(missing)}`
}

/** Whether a volume with these options stores its files externally. */
export function isExternalVolume({ type = '', device = '' }: StringMap = {}): boolean {
  return type !== '' || device !== ''
}

/** The text before a password in mount options: `password=`, Ceph's `secret=`, `username=ann%`. */
const PASSWORD_PREFIX =
  /(?:pass(?:wd|word|phrase)?2?|secret|token|key)=|user(?:name)?=[^,%]{0,256}%/

/**
 * A password may contain spaces, quoted commas and, for CIFS, doubled commas. It is therefore
 * assumed to end only at a comma that is clearly followed by another option.
 */
const PASSWORD_VALUE = /(?:"[^"]*"|,,|[^,]|,(?!(?:ro|rw)(?:,|$)|[a-z_]+\d?=))*/

const PASSWORD_OPTION = new RegExp(`(${PASSWORD_PREFIX.source})${PASSWORD_VALUE.source}`, 'gi')

/** Masks the passwords in mount options or in a device (`//ann:password@nas/share`). */
export function withoutPasswords(text: string): string {
  const masked = text.replaceAll(PASSWORD_OPTION, '$1********')
  const end = masked.lastIndexOf('@') + 1
  return masked.slice(0, end).replace(/(\/\/[^/:%@]*[:%])[^]*@/, '$1********@') + masked.slice(end)
}

/** Orders volumes that have been set aside by the times in their names. */
export function byKeptTime(a: string, b: string): number {
  return byName(a.slice(a.lastIndexOf('-kept-')), b.slice(b.lastIndexOf('-kept-')))
}

/** Returns the former name of a volume that has been set aside, or undefined for any other. */
export function nameBeforeKept(name: string): string | undefined {
  return /^(.+)-kept-\d{8}-\d{6}(?:-\d+)?$/.exec(name)?.[1]
}

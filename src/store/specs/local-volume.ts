/**
 * Volumes of a node, as those who create, list and use them see them, and what Docker's driver
 * `local` takes as options: `type`, `device` and `o` of a mount. The same rules hold for
 * `volume create` and for the mounts of a service.
 * Source: moby `volume/local/local_unix.go`, in its behaviour.
 */
import { parseBytes } from '../../formats/quantity.ts'

type Texts = Readonly<Record<string, string>>

/** The one driver there is. */
export const LOCAL_DRIVER = 'local'

/** Label of a volume that was created without a name: `prune` takes it without being asked. */
export const ANONYMOUS_LABEL = 'com.docker.volume.anonymous'

/** Names of volumes, which are names of directories. */
export const VOLUME_NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}$/

/** What a volume is made from. */
export interface VolumeRequest {
  /** Empty: one is invented. */
  readonly name: string
  /** Empty: `local`. */
  readonly driver?: string | undefined
  readonly labels?: Texts | undefined
  readonly options?: Texts | undefined
}

/** A volume. */
export interface Volume {
  readonly name: string
  /** RFC 3339 */
  readonly createdAt: string
  readonly labels?: Texts | undefined
  /** Not empty: its files are elsewhere, and are mounted while a container needs them. */
  readonly options?: Texts | undefined
  /** Where its files are on this node. */
  readonly mountpoint: string
}

/** What happened to a volume, in Docker's words. */
export interface VolumeEvent {
  readonly action: 'create' | 'mount' | 'unmount' | 'destroy' | 'prune'
  /** Empty for `prune`. */
  readonly name: string
  readonly attributes: Texts
}

/** The volumes of this node, in a swarm or not. Implemented by `volumes/`. */
export interface NodeVolumes {
  /** In the order of their names. */
  list(): Promise<readonly Volume[]>
  find(name: string): Promise<Volume | undefined>
  /**
   * Makes a volume, or gives the one that is there under this name.
   * @throws INVALID_ARGUMENT, NOT_FOUND no such driver, ALREADY_EXISTS with other options
   */
  create(request: VolumeRequest): Promise<Volume>
  /** Deletes it with all its files. @throws NOT_FOUND, FAILED_PRECONDITION it is in use */
  remove(name: string): Promise<void>
  /** Ids of the containers of each volume, also of containers that have ended. */
  users(): Promise<(name: string) => readonly string[]>
  /** Bytes on disk; -1: unknown. */
  sizeOf(volume: Volume): Promise<number>
  /** Tells of an event that its caller knows more of than this. */
  emit(event: VolumeEvent): void
  /** Calls `listener` with each event; returns the undo. */
  onEvent(listener: (event: VolumeEvent) => void): () => void
}

/** The files of volumes as tar archives. Implemented by `containers/volume-archives.ts`. */
export interface VolumeFiles {
  /**
   * All files of a volume. `isPaused`: as they are at one moment, for which the containers that use
   * the volume stand still.
   * @throws NOT_FOUND, FAILED_PRECONDITION its files are elsewhere, STORAGE_FULL
   */
  read(
    name: string,
    options: { readonly isPaused: boolean; readonly signal: AbortSignal },
  ): Promise<AsyncIterable<Uint8Array>>
  /**
   * Gives a volume these files in place of its own, all or none; makes it when it is not there.
   * @throws FAILED_PRECONDITION a container runs with it, or its files are elsewhere
   */
  replace(name: string, tar: AsyncIterable<Uint8Array>): Promise<void>
}

/** Each option, and those that it needs. */
const OPTIONS: Readonly<Record<string, readonly string[]>> = {
  type: ['device'],
  device: ['type'],
  o: ['device', 'type'],
  size: [],
}

/** What is wrong with the options of a volume, in dockerd's words; undefined: nothing. */
export function volumeOptionFault(options: Texts = {}): string | undefined {
  const names = Object.keys(options)
  const unknown = names.find((name) => !Object.hasOwn(OPTIONS, name))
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
  const missing = names.flatMap((name) => OPTIONS[name] ?? []).find((name) => !(name in options))
  return missing === undefined ? undefined : `missing required option: ${JSON.stringify(missing)}`
}

/** Whether a volume with these options has its files elsewhere. */
export function isElsewhere({ type = '', device = '' }: Texts = {}): boolean {
  return type !== '' || device !== ''
}

/** What precedes a password in mount options: `password=`, Ceph's `secret=`, `username=ann%`. */
const PASSWORD_PREFIX =
  /(?:pass(?:wd|word|phrase)?2?|secret|token|key)=|user(?:name)?=[^,%]{0,256}%/

/**
 * A password may contain spaces, quoted commas and, for CIFS, doubled commas. So it is taken to end
 * only at a comma that is clearly followed by another option.
 */
const PASSWORD_VALUE = /(?:"[^"]*"|,,|[^,]|,(?!(?:ro|rw)(?:,|$)|[a-z_]+\d?=))*/

const PASSWORD_OPTION = new RegExp(`(${PASSWORD_PREFIX.source})${PASSWORD_VALUE.source}`, 'gi')

/** Mount options or a device (`//ann:password@nas/share`), with passwords masked. */
export function withoutPasswords(text: string): string {
  return text
    .replaceAll(PASSWORD_OPTION, '$1********')
    .replace(/(\/\/[^/:%@]*[:%])[^]*@/, '$1********@')
}

/**
 * The loader's only way to reach files. The CLI passes `localFiles`, and the daemon passes an
 * implementation that has nothing but the text that was posted to it.
 */
export interface FileAccess {
  /** The directory against which the paths in a stack from standard input are resolved. */
  workingDirectory(): string
  /** Returns undefined if nothing exists at the path. Pipes and devices count as files. */
  kindOf(path: string): 'file' | 'directory' | undefined
  /** Reads and decodes a text file. @throws INVALID_ARGUMENT */
  readText(path: string, options?: TextOptions): string
  /** @throws INVALID_ARGUMENT */
  readBytes(path: string): Buffer
  /**
   * Examines the source of a bind mount. The method is absent if there are no local files.
   * @throws INVALID_ARGUMENT
   */
  describe?(path: string, options: { readonly followsLink: boolean }): FileInfo | undefined
  /** Reads a file that may be too large for `readBytes`. @throws INVALID_ARGUMENT */
  readChunks?(path: string): AsyncIterable<Uint8Array>
  /** @throws INVALID_ARGUMENT if the file cannot be read */
  checkReadable?(path: string): void
  /** Follows the symbolic links in a path, as far as it exists. */
  resolveLinks?(path: string): string
  /** Returns the user ID of the owner of the project's directory. */
  projectOwner?(directory: string): number | undefined
}

export interface TextOptions {
  /** Compose keeps Windows line endings inside the quoted values of a variable file. */
  readonly keepsCrLf?: boolean
}

/** Names and link targets are as in `formats/file-names.ts`. */
export interface FileInfo {
  readonly type: 'file' | 'directory' | 'symlink' | 'special'
  readonly mode: number
  /** Absent in a bundle. */
  readonly modifiedSeconds?: number
  /** Zero for anything but a file. */
  readonly sizeBytes: number
  /** Empty for anything but a symbolic link. */
  readonly linkPath: string
  /** The sorted entries of a directory. */
  readonly names: readonly string[]
  /** Absent in a bundle from 0.4.0. */
  readonly inode?: Inode | undefined
}

interface Inode {
  readonly uid: number
  readonly gid: number
  /** The setuid, setgid and sticky bits, which are not part of `mode`. */
  readonly specialBits: number
  /** Set only if the file has several hard links, and equal for all of them. */
  readonly id?: string | undefined
}

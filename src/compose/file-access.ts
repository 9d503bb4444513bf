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
  readText(path: string): string
  /** @throws INVALID_ARGUMENT */
  readBytes(path: string): Buffer
}

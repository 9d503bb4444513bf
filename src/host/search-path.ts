/** The directories in which this process looks for the programs that it runs. */
import { dirname } from 'node:path'

/** The directories of the host's own programs. */
export const HOST_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

/** Like the variable PATH, this belongs to the process and not to one of its components. */
const ownDirectories = new Set<string>()

/** Returns the search path for tools: Skein's own directories, and then the host's. */
export function toolPath(): string {
  return [...ownDirectories, HOST_PATH].join(':')
}

/** Whether a tool that was found at `path` is one that Skein has unpacked. */
export function isCarriedTool(path: string): boolean {
  return ownDirectories.has(dirname(path))
}

/** Searches `directory` before the host's directories, until the result is disposed. */
export function addToToolPath(directory: string): Disposable {
  // A colon would make two wrong entries of it.
  if (!directory.includes(':')) ownDirectories.add(directory)
  return { [Symbol.dispose]: () => void ownDirectories.delete(directory) }
}

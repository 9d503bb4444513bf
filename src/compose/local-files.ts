/** Gives the loader access to the files of this machine. */
import { existsSync, statSync } from 'node:fs'
import type { FileAccess } from './file-access.ts'
import { readBytes, readSource } from './source-text.ts'
import { parseEnvFile } from './variable-files.ts'

export const localFiles: FileAccess = {
  workingDirectory: () => process.cwd(),
  kindOf(path) {
    if (!existsSync(path)) return undefined
    return statSync(path).isDirectory() ? 'directory' : 'file'
  },
  readText: readSource,
  readBytes,
}

/** Reads an `env_file`. If a name is repeated, the last value wins. @throws INVALID_ARGUMENT */
export function readEnvFile(path: string): Readonly<Record<string, string | null>> {
  return Object.fromEntries(
    parseEnvFile(readSource(path), path).map(({ name, value }) => [name, value]),
  )
}

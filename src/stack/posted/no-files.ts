/** The file access of a posted stack. No path in it can reach the daemon's disk. */
import { fileError } from '../../compose/errors.ts'
import type { FileAccess } from '../../compose/file-access.ts'

function refuse(path: string): never {
  throw fileError(path, 'an uploaded stack cannot read files')
}

export const noFiles: FileAccess = {
  workingDirectory: () => '/',
  kindOf: () => undefined,
  readText: refuse,
  readBytes: refuse,
}

/** Opens and reads the files that a command names, or standard input for `-`. */
import { once } from 'node:events'
import { createReadStream, fstatSync } from 'node:fs'
import type { Readable } from 'node:stream'
import { inputName, readAtMost } from '../../base/bounded-read.ts'
import { errorText } from '../../base/errors.ts'
import { CommandError } from '../parser/command.ts'

/**
 * Opens an input file, or standard input if the path is `-` or missing.
 * @throws CommandError if the file cannot be opened or standard input is a terminal
 */
export async function openInput(verb: string, path: string | undefined): Promise<Readable> {
  if (path === undefined || path === '-') {
    const message = `requested ${verb} from stdin, but stdin is empty`
    if (process.stdin.isTTY) throw new CommandError(message)
    return process.stdin
  }
  const stream = createReadStream(path)
  const [descriptor] = (await once(stream, 'open').catch((error: NodeJS.ErrnoException) => {
    throw new CommandError(openErrorText(path, error))
  })) as [number]
  if (!fstatSync(descriptor).isDirectory()) return stream
  stream.destroy()
  throw new CommandError(`read ${path}: is a directory`)
}

/** @throws CommandError if the input cannot be read, or is larger than `maxBytes` */
export async function readInput(verb: string, path: string, maxBytes: number): Promise<Buffer> {
  const source = await openInput(verb, path)
  return await readAtMost(source, maxBytes, inputName(path)).catch((error: unknown) => {
    throw new CommandError(errorText(error))
  })
}

export function openErrorText(path: string, error: NodeJS.ErrnoException): string {
  return error.code === 'ENOENT' ? `open ${path}: no such file or directory` : error.message
}

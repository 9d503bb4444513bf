/** Checks a path that the user named as a command's output, before it is removed or replaced. */
import type { Stats } from 'node:fs'
import { stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import { invalidArgument } from '../../base/errors.ts'

const STREAM_PATH = /^\/(dev\/std(in|out|err)|(dev|proc\/[^/]+)\/fd\/\d+)$/

/**
 * Returns what `path` leads to. Returns undefined if that is unknown, and leaves it to the write to
 * report why.
 *
 * A stream that is redirected to a file is refused. It looks like a regular file, but replacing it
 * would replace the link, such as /dev/stdout, for every program on the machine.
 * @throws INVALID_ARGUMENT
 */
export async function statOutput(path: string): Promise<Stats | undefined> {
  const stats = await stat(path).catch(() => undefined)
  if (stats?.isFile() === false || !STREAM_PATH.test(resolve(path))) return stats
  throw invalidArgument(`${path}: this stream is not a pipe or a terminal; specify a file name`)
}

/**
 * A null device for the streams of a program that runs in a container. `crun exec` 1.8 makes the
 * program's user the owner of its standard streams. If one of them were the host's /dev/null, that
 * user could then change the device's mode and break the host.
 */
import { spawnSync } from 'node:child_process'
import { openSync, rmSync } from 'node:fs'
import { hasErrno } from '../base/errors.ts'
import { findTool } from './find-tool.ts'

let stream: number | 'ignore' | undefined

/**
 * Returns a value for `stdio` that behaves like /dev/null, but is a device node without a path. A
 * process that may not create device nodes gets the host's.
 */
export function nullStream(): number | 'ignore' {
  stream ??= openPrivateNull()
  return stream
}

function openPrivateNull(): number | 'ignore' {
  // Other memory file systems are usually mounted with `nodev`.
  const path = `/dev/.skein-null-${process.pid}`
  const mknod = findTool('mknod')
  if (process.getuid?.() !== 0 || mknod === undefined) return 'ignore'
  if (spawnSync(mknod, ['-m', '666', path, 'c', '1', '3']).status !== 0) return 'ignore'
  try {
    return openSync(path, 'r+')
  } catch (error) {
    if (hasErrno(error, 'EACCES', 'EPERM')) return 'ignore'
    throw error
  } finally {
    rmSync(path)
  }
}
